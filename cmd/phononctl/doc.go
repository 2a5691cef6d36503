// Command phononctl inspects and administers a phonond cluster. It is an ordinary RESP client: redis-cli can do
// the same with the PHONON.* commands.
//
// # Commands
//
// A command is the file of its name, with its help, flags, completion and table: status.go, transfer_leader.go. Its
// subcommands are in that file too, unless one is named after them: lock_force.go, node_may_restart.go,
// records_retry_drop.go. To add a command, write such a file (digest.go is a short one), and add it to
// [app.commandGroups] in main.go.
//
// Some commands share their work, or leave it to a package:
//
//   - lock: the package supervisor runs CMD, forwards signals to it, and terminates it when the lock is lost
//   - backup, restore: the package backup has the format and the steps, and backup/nightly has --nightly
//   - import, export: copy.go has their common flags, copy_endpoints.go the URLs, Sentinels and files that they
//     accept, and copy_report.go their summary; cmd/internal/transfer copies the keys
//   - node, region, place, survive: placement_change.go has --dry-run and --force
//   - upgrade, status: upgrade_survey.go finds a node of the newest release, and upgrade_inquiry.go asks the nodes
//
// # What all commands use
//
//   - main.go: the list of commands, and how one is run
//   - commandline.go: the parser; commandline_redis.go: redis-cli's flags; suggestions.go: "did you mean"
//   - connection.go: --addr, passwords, TLS and phononctl.conf; connection_url.go: URLs; databases.go: --db
//   - advice.go: printing an error, the hint after it, and the exit code
//   - help.go: the layout of help pages; completion.go: shell completion
//   - output.go: tables and JSON; output_fit.go: fitting a table to the terminal; format.go: times, counts and notes
//   - progress.go: the progress bar; confirm.go: prompts
package main
