package metrics

import (
	"github.com/prometheus/client_golang/prometheus"
)

// Row is one metric.
type Row struct {
	Name   string
	Kind   string // counter, gauge or histogram
	Help   string
	Labels []string

	desc *prometheus.Desc
}

// rows has all metrics in the order of docs/metrics.md.
var rows []*Row

// Rows returns the table of metrics, without those of the process and of Go.
func Rows() []*Row { return rows }

func row(kind, name, help string, labels []string) *Row {
	r := &Row{"phonond_" + name, kind, help, labels, prometheus.NewDesc("phonond_"+name, help, labels, nil)}
	rows = append(rows, r)
	return r
}

func gauge(name, help string, labels ...string) *Row     { return row("gauge", name, help, labels) }
func counter(name, help string, labels ...string) *Row   { return row("counter", name, help, labels) }
func histogram(name, help string, labels ...string) *Row { return row("histogram", name, help, labels) }

// The buckets of the steps of a write: from 0.1 ms, each twice as long as the one before.
const (
	shortestStep = 100e-6
	stepBuckets  = 17
)

func (r *Row) vec() *prometheus.HistogramVec {
	return prometheus.NewHistogramVec(prometheus.HistogramOpts{
		Name: r.Name, Help: r.Help, Buckets: prometheus.ExponentialBuckets(shortestStep, 2, stepBuckets),
	}, r.Labels)
}

var (
	info  = gauge("info", "Always 1. The labels say which node this is, and its release.", "node", "region", "version")
	ready = gauge("ready", "1 if the node has what it is to have, as /readyz says. Then another node may be restarted.")
	serve = gauge("serving", "1 if the node serves clients, as /servez says.")

	restoring = gauge("restoring", "1 while a backup is being restored, or a restore was interrupted: clients may get the error LOADING.")

	commands        = counter("commands_total", "Commands of this node's clients. The outcome is ok, failed (an error reply) or rejected (not executed).", "command", "outcome")
	commandDuration = histogram("command_duration_seconds", "How long clients waited for a command, without the time for which it was blocked.", "command")
	errorReplies    = counter("error_replies_total", "Error replies, by their first word.", "error")
	keyReads        = counter("key_reads_total", "Keys and fields that reading commands asked for. The result is hit or miss.", "result")
	nearReads       = counter("near_reads_total", "Reads that replicas near the clients have answered, after READONLY or at resp.replica_listen.")
	readsEverywhere = counter("everywhere_reads_total", "Reads that replicas near the clients have answered, for keys that are read in every region.")
	nearAges        = counter("near_read_age_seconds_total", "How old the replies to these reads were, together.")

	clients        = gauge("clients", "Connected clients.")
	clientsMax     = gauge("clients_max", "How many clients may be connected.")
	clientsBlocked = gauge("clients_blocked", "Clients that wait for a lock, an element or the like.")
	connections    = counter("client_connections_total", "Connections of clients. The outcome is accepted or refused.", "outcome")
	disconnected   = counter("clients_disconnected_total", "Clients that the node has disconnected, by the limit that they reached.", "limit")
	clientBuffers  = gauge("client_buffers_bytes", "Unfinished commands and unread replies of all clients.")
	received       = counter("client_received_bytes_total", "Bytes that clients have sent.")
	sent           = counter("client_sent_bytes_total", "Bytes that were sent to clients.")
	authFailures   = counter("auth_failures_total", "Wrong passwords.")

	leads         = gauge("group_leads", "1 if this node leads the group and serves its requests.", "group")
	hasLeader     = gauge("group_has_leader", "1 if the replica here knows a leader.", "group")
	writable      = gauge("group_writable", "On the leader: 1 if the group accepts all writes, 0 if the leader rejects some, as with full memory, its voters cannot store them, or a backup is being restored.", "group")
	spare         = gauge("group_spare_voters", "On the leader, if there are three voters or more: how many may fail until the group cannot be written, or waits for a slow disk. Below 0 it cannot be written already.", "group")
	elected       = counter("group_elected_total", "How often this node has become leader.", "group")
	term          = gauge("group_term", "The term. It grows with each election.", "group")
	lastIndex     = gauge("group_log_index", "The last entry in the log here.", "group")
	commitIndex   = gauge("group_commit_index", "The last entry that the replica here knows to be committed.", "group")
	appliedIndex  = gauge("group_applied_index", "The last entry that is executed here.", "group")
	leaderContact = gauge("group_leader_contact_seconds", "On followers: the time since the last message of the leader.", "group")
	peerLag       = gauge("group_peer_lag_entries", "On the leader: how many entries another replica lacks.", "group", "peer")
	peerContact   = gauge("group_peer_contact_seconds", "On the leader: the time since the last answer of another replica.", "group", "peer")
	entries       = counter("group_entries_total", "Log entries that were executed.", "group")
	requests      = counter("group_requests_total", "Requests in these entries.", "group")
	expired       = counter("group_expired_keys_total", "Keys that have expired.", "group")
	dataBytes     = gauge("group_data_bytes", "About how much memory the keys take.", "group")
	snapshots     = counter("group_snapshots_total", "Snapshots that were written.", "group")
	snapshotBytes = gauge("group_snapshot_bytes", "The size of the last snapshot.", "group")
	snapshotTook  = gauge("group_snapshot_duration_seconds", "How long the last snapshot took to write.", "group")
	logWrite      = histogram("log_write_duration_seconds", "How long it took to write and sync log entries.", "group")
	diskWait      = counter("group_disk_wait_seconds_total", "On the leader: for how long clients have waited for this node's disk alone, while enough other nodes had the entry.", "group")
	apply         = histogram("apply_duration_seconds", "How long it took to execute an entry.", "group")
	commit        = histogram("commit_duration_seconds", "On the leader: the time from the proposal of an entry until its requests are answered.", "group")

	locks         = gauge("locks_held", "On the leader: keys that are locked, semaphores included. Counted at most every 15 seconds.", "group")
	longestLock   = gauge("lock_longest_held_seconds", "On the leader: for how long the oldest lock has been held.", "group")
	lockWaiters   = gauge("lock_waiters", "On the leader: blocked commands, such as those that wait for a lock.", "group")
	lockGrants    = counter("lock_grants_total", "Locks, permits and references that were granted while this node led.")
	lockWaits     = counter("lock_waits_total", "Grants for which a client had to wait.")
	lockEnds      = counter("lock_ends_total", "Grants that ended while this node led: released, expired or forced.", "how")
	lockWait      = histogram("lock_wait_seconds", "How long clients have waited for grants.")
	lockHold      = histogram("lock_hold_seconds", "How long grants were held.")
	fencing       = counter("fencing_rejects_total", "Clients of this node that learned that they had lost a lock.")
	sessions      = gauge("sessions", "On the leader: open sessions, and parts of sessions.", "group")
	sessionsEnded = counter("sessions_ended_total", "Sessions that ended while this node led.")
	completions   = gauge("completions", "On the leader: resources whose last reference is gone, and whose work is not done yet.", "group")

	mirrorLag     = gauge("mirror_lag_seconds", "The age of the oldest change that the region's Redis lacks, or the time since the replica heard from a leader if that is longer.", "group")
	mirrorWaiting = gauge("mirror_waiting_keys", "Keys that are not copied yet.", "group")
	mirrorOK      = gauge("mirror_ok", "1 if the copy works.", "group")

	diskFree      = gauge("disk_free_bytes", "Free space on the disk of data_dir.")
	diskLevel     = gauge("disk_level", "0 if the disk has room, 1 if it is low, 2 if it is full.")
	diskSlow      = gauge("disk_slow", "1 if log writes take so long that no group should depend on this disk.")
	memoryUsed    = gauge("memory_used_bytes", "Memory in use, as used_memory in INFO.")
	memoryLimit   = gauge("memory_limit_bytes", "The setting max_memory, 0 for none.")
	memoryFull    = gauge("memory_full", "1 if the live heap exceeds max_memory: the groups that this node leads reject writes with OOM.")
	certificates  = gauge("certificate_end_timestamp_seconds", "When a certificate of this node ends. use is clients, nodes or mirror.", "use")
	backupTime    = gauge("last_backup_timestamp_seconds", "When the last backup of the cluster was made, 0 if there was none.")
	clockAhead    = gauge("clock_ahead_seconds", "How far the clock of this node is ahead of the median of all nodes' clocks; below 0 if it is behind.")
	timeAhead     = gauge("group_time_ahead_seconds", "On the leader, if more than half of the clocks agree: how far the time of day in the group is ahead of theirs.", "group")
	messagesLost  = counter("messages_lost_total", "Published messages that may not have reached another node.")
	eventsDropped = counter("events_dropped_total", "Keyspace events that came faster than they could be published.")
)
