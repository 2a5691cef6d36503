package main

// commandGroups lists the commands on the first help page.
var commandGroups = []struct {
	title string
	names []string
}{
	{
		title: "Lock commands",
		names: []string{"lock", "locks", "sessions", "references", "records", "tokens"},
	},
	{
		title: "Health commands",
		names: []string{"status", "members", "groups", "regions", "digest", "clock"},
	},
	{
		title: "Cluster commands",
		names: []string{"node", "region", "place", "survive", "transfer-leader", "upgrade", "recover"},
	},
	{
		title: "Data commands",
		names: []string{"backup", "restore", "import", "export", "mirror"},
	},
	{
		title: "Other commands",
		names: []string{"completion", "version", "help"},
	},
}

// topics holds the help text of each command, by its path.
var topics = map[string]topic{
	"": {
		about: "Inspect and administer a phonond cluster, and run commands under its locks.",
		usage: []string{"[flags] COMMAND"},
		examples: []string{
			"Check the cluster's health", "phononctl status --addr 10.0.0.1",
			"Run a job on one machine at a time", "phononctl lock nightly -- ./backup.sh",
		},
	},
	"flags": {
		summary: "Describe the flags that every command takes",
		about:   "Every command takes these flags, before or after its name.",
		usage:   []string{"[flags] COMMAND"},
		examples: []string{
			"Try two nodes in order", "phononctl status --addr 10.0.0.1,10.0.0.2:6380",
			"Connect as with redis-cli", "phononctl -h 10.0.0.1 -p 6380 status",
			`Use the client directory that "phonond init" wrote`,
			"phononctl status --config phonond-cluster/clients/client",
		},
	},
	"lock": {
		summary: "Run a command under a lock, or inspect one lock",
		about: "Wait for the lock NAME, run CMD, and release the lock when CMD exits. CMD receives the fencing " +
			"token in the environment variable PHONOND_LOCK_TOKEN.\n" +
			"The exit code is CMD's, or 123 if the lock was lost, 124 if it was not acquired in time, 125 if " +
			"phononctl failed, 126 if CMD cannot be executed, 127 if CMD does not exist.\n" +
			"The -- is optional, unless CMD contains -- or NAME is a verb such as release.",
		usage: []string{"lock NAME [flags] -- CMD [ARG ...]", "lock COMMAND"},
		examples: []string{
			"Wait for the lock, then run a job", "phononctl lock nightly -- ./backup.sh",
			"Skip the job if it is running elsewhere", "phononctl lock nightly --try -- ./backup.sh",
			"Run at most three at a time", "phononctl lock uploads --limit 3 -- ./upload.sh",
		},
	},
	"lock info": {
		summary:  "Show the holders and waiters of a lock",
		examples: []string{"Find out who holds a lock, and its token", "phononctl lock info invoices.lock"},
	},
	"lock force": {
		summary: "Release a lock by force",
		about: `Release a lock by force, if it is still held with the fencing token TOKEN. ` +
			`"phononctl lock info KEY" shows the token.`,
		examples: []string{
			"Take a lock from a worker that hangs",
			`phononctl lock force invoices.lock 1798497600000007 --reason "worker hangs"`,
		},
	},
	"lock audit": {
		summary:  "List the locks that were released by force",
		examples: []string{"See who forced which lock, and why", "phononctl lock audit"},
	},
	"locks": {
		summary: "List the locks and semaphores",
		about: "List the locks and semaphores of all databases, the longest held first. Deadlocks are named on " +
			"standard error.",
		examples: []string{
			"Find locks that may be stuck", "phononctl locks --older 10m",
			"List what one worker holds or waits for", "phononctl locks --holder worker-1",
		},
	},
	"sessions": {
		summary:  "List the sessions, or close one",
		usage:    []string{"sessions", "sessions COMMAND"},
		examples: []string{"List the sessions, the oldest first", "phononctl sessions"},
	},
	"sessions close": {
		summary: "Close a session, and release everything it holds",
		examples: []string{
			"Release the locks of a dead worker at once",
			"phononctl sessions close 2e56571d60610a58@us-east-1",
		},
	},
	"references": {
		summary: "List referenced resources and pending completions",
		about: "List the referenced resources, the most referenced first. With RESOURCE, list the processes that " +
			"reference it, and its completions.",
		examples: []string{
			"List the most referenced resources", "phononctl references",
			"Show who references one resource", "phononctl references views",
			"Find completions that no worker executes", "phononctl references --pending",
		},
	},
	"records": {
		summary: "List, show, retry or drop records that are not stored",
		about: "List the records of all databases that are not stored yet, the oldest first. AGE counts from a " +
			"record's first merge.\n" +
			"A record is open while updates are merged into it. It is then queued behind older generations, ready " +
			"for a worker, and executing. After a failure it is in backoff, or dead: a dead letter waits until " +
			"you retry or drop it.",
		usage: []string{"records [flags]", "records COMMAND"},
		examples: []string{
			"List the dead letters with their errors", "phononctl records --state dead",
			"See why records fail to be stored", "phononctl records --failing",
			"Retry all dead letters after fixing the cause", "phononctl records retry --all",
		},
	},
	"records list": {
		summary: "List all records, or those of one resource",
		about: "List the records that are not stored yet, the oldest first. With RESOURCE, list its completions " +
			"in the order of execution, its open record, and its dead letters.",
		examples: []string{
			"Find the records of one type that no worker takes",
			"phononctl records list --state ready --type shop.Views",
			"List the records of one resource", "phononctl records list Views.home",
		},
	},
	"records show": {
		summary: "Show a record's error and payload",
		about: "Show a record with its attempts, last error and payload. Without GENERATION, show the first one " +
			"that \"phononctl records list RESOURCE\" lists.\n" +
			"In JSON, a payload that is not UTF-8 is in payload_base64. Put -- before a RESOURCE that starts with a " +
			"dash.",
		examples: []string{
			"See what holds up a resource", "phononctl records show Views.home",
			"Save a payload before you drop it", "phononctl records show Views.home 1766199761000042 --payload > saved",
		},
	},
	"records retry": {
		summary: "Retry a record, or all dead letters",
		about: "Have a worker execute a record as soon as possible. A dead letter is queued again with a new " +
			"generation, a backoff ends, and an open record ends its generation.\n" +
			retryCaveat + "\n" +
			"--all retries each dead letter once. It does not wait for the workers.",
		usage: []string{"records retry RESOURCE GENERATION", "records retry --all [--type NAME] [--prefix TEXT]"},
		examples: []string{
			"Retry one record", "phononctl records retry Views.home 1766199761000042",
			"Retry the dead letters of one collection", "phononctl records retry --all --prefix Views.",
		},
	},
	"records drop": {
		summary: "Delete a record without storing it",
		about: "Delete a record without storing it: the updates that were merged into it are lost. A record " +
			"cannot be dropped while a worker executes it.",
		usage: []string{"records drop RESOURCE GENERATION", "records drop --all [--type NAME] [--prefix TEXT]"},
		examples: []string{
			"Drop one record", "phononctl records drop Views.home 1766199761000042",
			"See which dead letters would be dropped", "phononctl records drop --all --type shop.Views --dry-run",
		},
	},
	"records aggregator": {
		summary: "Show an aggregator's backlog and sources",
		about: "Show an aggregator's fields, the rows that wait to be stored and their age, its dead letters, and " +
			"the position of each source. Each of its dead letters is one row, which you can retry or drop like any " +
			"record.",
		examples: []string{
			"See how far each source has been counted", "phononctl records aggregator views",
		},
	},
	"records forget": {
		summary: "Delete the position of an aggregator's source",
		about: "Delete the position of a source that is finished, or that starts again from its beginning. Its " +
			"events that are counted stay counted.",
		examples: []string{
			"Forget a log file that was rotated", "phononctl records forget views access.log",
		},
	},
	"records resolve": {
		summary: "Resume storing an aggregator whose database does not match",
		about: "Workers stop storing an aggregator if its database was restored, replaced by a replica that lagged, " +
			"or written by another cluster. Choose how to go on. Without a flag, this shows what each way costs.\n" +
			"To rebuild a table from its sources, stop the storing workers, empty the table, delete the " +
			"aggregator's row in phonond_aggregators, and use --replay.",
		examples: []string{
			"Count the sources again from where the database is", "phononctl records resolve views --replay",
			"Store the waiting rows, and do without what the database has lost", "phononctl records resolve views --accept",
		},
	},
	"tokens": {
		summary: "Show the highest fencing token, or raise it",
		about: "Show the highest fencing token or generation that any reachable node knows.\n" +
			"A new cluster's tokens start at the wall time in microseconds. If it replaces one whose tokens were " +
			"higher, and no backup was restored, raise them with --above before clients connect. Otherwise your " +
			"databases reject its tokens and skip its generations.",
		examples: []string{
			"Show the highest token", "phononctl tokens",
			"Continue above the highest generation in your database", "phononctl tokens --above 2251799813685249",
		},
	},
	"refs": {
		summary: "Older name of references",
		about: `This is the older name of "phononctl references". Without RESOURCE, it implies --pending, for ` +
			`one database.`,
		examples: []string{"List the pending completions of database 0", "phononctl refs"},
	},
	"status": {
		summary: "Show the cluster's health",
		about:   "Show the cluster's health, as one node sees it. The exit code is 1 unless all groups accept writes.",
		examples: []string{
			"Check the cluster", "phononctl status",
			"Ask another node, from a script", "phononctl status --addr 10.0.0.2 -o json",
		},
	},
	"members": {
		summary: "List the nodes and their states",
		about: "List the nodes with their states (up, starting, unreachable or down), addresses and versions. A " +
			"* marks the node that was asked.",
		examples: []string{"List the nodes with all their addresses", "phononctl members -o wide"},
	},
	"groups": {
		summary:  "List the Raft groups and their replicas",
		about:    "List the Raft groups and their replicas. A * marks the leader, and LAG counts log entries.",
		examples: []string{"Find the leaders and the replicas that lag", "phononctl groups"},
	},
	"regions": {
		summary: "List the regions, their leaders and round trips",
		about: "List the regions with their leaders and the round-trip times between them. REMOTE is the share " +
			"of a region's commands that came from other regions.",
		examples: []string{"List the regions with all columns", "phononctl regions -o wide"},
	},
	"digest": {
		summary:  "Compare the checksums of the replicas",
		about:    "Compare the checksums of the replicas. The exit code is 1 if two differ at the same log index.",
		examples: []string{"Compare the replicas of one group", "phononctl digest us-east-1"},
	},
	"clock": {
		summary:  "Compare the clocks of the nodes and groups",
		about:    "Compare the wall clocks of the nodes and the wall time of the groups.",
		usage:    []string{"clock", "clock COMMAND"},
		examples: []string{"Find a node whose clock is wrong", "phononctl clock"},
	},
	"clock set": {
		summary:  "Set the groups' wall time to that of most nodes",
		examples: []string{"See how keys would be affected", "phononctl clock set --dry-run"},
	},
	"node": {
		summary: "Remove a node, or check that it may be restarted",
		usage:   []string{"node COMMAND"},
		examples: []string{
			"Check a node before you restart it", "phononctl node may-restart us-east-1-1",
			"Decommission a node", "phononctl node leave us-west-1-2",
		},
	},
	"node leave": {
		summary: "Move a node's replicas away, then remove it",
		examples: []string{
			"See which replicas would move", "phononctl node leave us-west-1-2 --dry-run",
			"Keep a node that is leaving", "phononctl node leave us-west-1-2 --cancel",
		},
	},
	"node remove": {
		summary:  "Remove a node that is permanently down",
		examples: []string{"Remove a node whose disk is lost", "phononctl node remove us-west-1-2"},
	},
	"node may-restart": {
		summary: "Check whether a node can be restarted safely",
		about: "Check whether a node can be stopped or restarted safely: no group would become unavailable, and no " +
			"other node is down or catching up, even a demoted one.\n" +
			"The exit code is 0 for yes, 1 for no, and 3 if the cluster gave no verdict.",
		examples: []string{
			"Wait up to ten minutes until a restart is safe",
			"phononctl node may-restart us-east-1-1 --wait --timeout 10m",
			"Restart a node although another one is down", "phononctl node may-restart us-east-1-1 --max-down 2",
		},
	},
	"node pause": {
		summary:  "Pause all Raft membership changes",
		examples: []string{"Keep the replicas where they are during maintenance", "phononctl node pause"},
	},
	"node resume": {
		summary:  "Resume Raft membership changes",
		examples: []string{"Let replicas move again", "phononctl node resume"},
	},
	"region": {
		summary:  "Add or remove a region, or change its role",
		usage:    []string{"region COMMAND"},
		examples: []string{"Add a region before its first node starts", "phononctl region add eu-west-1"},
	},
	"region add": {
		summary:  "Add a region, so that nodes can join there",
		examples: []string{"Add a region before its first node starts", "phononctl region add eu-west-1"},
	},
	"region remove": {
		summary:  "Remove a region's nodes, and move its keys",
		about:    "Remove a region's nodes, and give its keys another home region.",
		examples: []string{"See which replicas would move", "phononctl region remove us-west-1 --dry-run"},
	},
	"region primary": {
		summary:  "Make a region the primary region",
		about:    "Make a region the home of the system group and of keys without a placement rule.",
		examples: []string{"Move the primary region to the west", "phononctl region primary us-west-1"},
	},
	"region witness": {
		summary: "Make a region a witness, which votes but owns no keys",
		about: "Make a region a witness, which votes but owns no keys. Its nodes store all data of the groups in " +
			"which they vote, so they need as much memory and disk as the others.",
		examples: []string{"Let a third region break ties", "phononctl region witness eu-west-1"},
	},
	"place": {
		summary: "Choose the region of a key prefix",
		about: "Choose the region of the keys that start with PREFIX, and migrate them there. spread distributes " +
			"them over all regions, and default removes the rule.\n" +
			"everywhere lets every region serve reads of the keys, and home undoes that.",
		usage: []string{
			"place PREFIX REGION|spread|default|everywhere|home",
			"place --default primary|spread",
			"place --rate SIZE|unlimited",
			"place --list|--pause|--resume|--cancel",
		},
		examples: []string{
			"Store keys that start with eu: in Europe", "phononctl place eu: eu-west-1",
			"Serve reads of these keys in every region", "phononctl place config: everywhere",
			"Leave room for other traffic between the regions", "phononctl place --rate 10mb",
			"Follow the migration", "phononctl place --list",
		},
	},
	"survive": {
		summary:  "Choose to survive the loss of a node or of a region",
		about:    "Set the survival goal: the loss of any one node, or of any one region.",
		examples: []string{"See which replicas would move", "phononctl survive region --dry-run"},
	},
	"transfer-leader": {
		summary: "Transfer a group's leadership to another voter",
		about: "Transfer a group's leadership to another voter. A NODE outside the group's home region is pinned: " +
			"it keeps the leadership until the next transfer, or until it has been unable to lead for 30 seconds.",
		examples: []string{
			"Make a given node the leader", "phononctl transfer-leader us-east-1 us-east-1-2",
			"Let the cluster choose the node, and end a pin", "phononctl transfer-leader system",
		},
	},
	"upgrade": {
		summary: "Show, hold or finalize an upgrade",
		usage:   []string{"upgrade", "upgrade COMMAND"},
		about: "Show, hold or finalize an upgrade. Only an upgraded node knows its state, so phononctl looks for " +
			"one at the addresses of --addr and at those that the nodes announce. It fails if none answers.",
		examples: []string{"See whether nodes can still be rolled back", "phononctl upgrade"},
	},
	"upgrade hold": {
		summary:  `Keep rollback possible until "upgrade finish"`,
		examples: []string{"Keep the way back to the old release open", "phononctl upgrade hold"},
	},
	"upgrade finish": {
		summary:  "Enable the new release's features, and end rollback",
		about:    "Enable all features of the new release. Afterwards, nodes cannot be rolled back.",
		examples: []string{"Finalize the upgrade once all nodes run the new release", "phononctl upgrade finish"},
	},
	"recover": {
		summary: "Force a group without a quorum back into service",
		about: "Force a group that has lost its quorum back into service. Acknowledged writes may be lost, so " +
			"restart the missing nodes instead if you can.",
		examples: []string{
			"See what is left of the group, and what would be lost",
			"phononctl recover us-east-1 --dry-run",
		},
	},
	"backup": {
		summary: "Back up the cluster to a file, or verify a backup",
		about:   "Back up the whole cluster to a file, or to standard output if FILE is -.",
		usage:   []string{"backup FILE", "backup --nightly FILE DIRECTORY", "backup COMMAND"},
		examples: []string{
			"Write a backup", "phononctl backup monday.backup",
			"Compress it on the way", "phononctl backup - | gzip > monday.backup.gz",
		},
	},
	"backup verify": {
		summary:  "Verify a backup and show its contents",
		examples: []string{"Check a backup; this needs no cluster", "phononctl backup verify monday.backup"},
	},
	"restore": {
		summary: "Restore a backup",
		about: "Restore a backup into an empty cluster, or replace the existing keys. FILE may be gzipped, or - " +
			"for standard input.",
		usage: []string{"restore FILE", "restore --replace [flags] FILE", "restore --cancel"},
		examples: []string{
			"Fill a new cluster", "phononctl restore monday.backup",
			"See what restoring one prefix would change",
			"phononctl restore --replace --prefix users: --dry-run monday.backup",
		},
	},
	"import": {
		summary: "Copy keys from a Redis or an RDB file",
		about: "Copy the keys and functions of a Redis or an RDB file into the cluster. Rerun an interrupted " +
			"import to resume it.",
		examples: []string{
			"See what would be copied from a Redis", "phononctl import --from redis://10.0.0.5:6379 --dry-run",
			"Copy database 1 of a file into database 0", "phononctl import --from dump.rdb --db 1:0",
			"Copy from the master of a Sentinel", "phononctl import --from 'redis://10.0.0.5:26379?master_name=cache'",
		},
	},
	"export": {
		summary: "Copy keys to a Redis",
		about:   "Copy the keys and functions of the cluster to a Redis.",
		examples: []string{
			"Copy the keys that start with users:",
			"phononctl export --to redis://10.0.0.5:6379 --match 'users:*'",
		},
	},
	"mirror": {
		summary:  "Show, resync or verify the regions' Redis mirrors",
		usage:    []string{"mirror COMMAND"},
		examples: []string{"See how far each mirror lags", "phononctl mirror status"},
	},
	"mirror status": {
		summary: "Show the state and lag of the mirrors",
		about: "Show the state and lag of the mirror for each group on each node. A * marks the node that writes " +
			"to the Redis.",
		examples: []string{"Check one region's mirror", "phononctl mirror status us-west-1"},
	},
	"mirror resync": {
		summary:  "Compare all keys, and resend them",
		examples: []string{"Repair a Redis that was modified", "phononctl mirror resync us-west-1"},
	},
	"mirror verify": {
		summary: "Compare the mirror with the cluster, key by key",
		about: "Wait for the mirror to catch up, and compare it with the cluster, key by key. The exit code is 1 " +
			"if any key differs.",
		examples: []string{"Verify one region's mirror", "phononctl mirror verify us-west-1"},
	},
	"completion": {
		summary:  "Print a shell completion script",
		usage:    []string{"completion COMMAND"},
		examples: []string{"Complete commands, nodes and locks in this shell", "source <(phononctl completion bash)"},
	},
	"completion bash": {
		summary:  "Print the completion script for bash",
		about:    "Print the completion script for bash. It needs the package bash-completion.",
		examples: []string{"Enable it in this shell, or in ~/.bashrc", "source <(phononctl completion bash)"},
	},
	"completion zsh": {
		summary: "Print the completion script for zsh",
		examples: []string{
			"Enable it in this shell, or in ~/.zshrc after compinit",
			"source <(phononctl completion zsh)",
		},
	},
	"completion fish": {
		summary: "Print the completion script for fish",
		examples: []string{
			"Enable it in new shells",
			"phononctl completion fish > ~/.config/fish/completions/phononctl.fish",
		},
	},
	"completion powershell": {
		summary: "Print the completion script for PowerShell",
		examples: []string{
			"Enable it in this shell, or in your profile",
			"phononctl completion powershell | Out-String | Invoke-Expression",
		},
	},
	"version": {
		summary:  "Show the version of phononctl",
		about:    `Show the version of phononctl. "phononctl members" shows those of the nodes.`,
		examples: []string{"Show the version and its commit", "phononctl version"},
	},
	"help": {
		summary:  "Describe a command and its flags",
		examples: []string{"Describe a subcommand", "phononctl help lock force"},
	},
}
