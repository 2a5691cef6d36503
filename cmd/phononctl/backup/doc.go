// Package backup creates, verifies and restores cluster backups for phononctl. It uses only the RESP protocol,
// and never touches a data directory. The flags and the output are in phononctl's backup.go and restore.go, and the
// nodes' side is in cluster/internal/commands/backup.
//
//   - create.go: [Job], and making a backup
//   - restore.go: verifying a backup, and restoring it into an empty cluster
//   - replace.go: replacing the keys of a cluster that is in use
//   - plan.go: what a restore would delete and store, and whether it fits
//   - metadata.go, users.go: the settings, placement rules and users in a backup; compat.go: those of old backups
//   - file.go: the file format, which docs/develop/formats.md specifies; atomic.go: writing a file without harming an
//     older one
//   - state.go: retries, and the state of a restore; pace.go: its rate
//   - client.go, reply.go: what a job needs of the Go client, and decoding replies
//   - nightly/: the nightly job, and its settings in backup.conf
package backup
