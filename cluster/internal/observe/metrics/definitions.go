package metrics

import (
	"github.com/prometheus/client_golang/prometheus"
)

// Definition describes one metric.
type Definition struct {
	Name   string
	Kind   string // counter, gauge or histogram
	Help   string
	Labels []string

	desc *prometheus.Desc
}

// definitions lists all metrics in the order of the metrics reference.
var definitions []*Definition

// Definitions returns all metrics except the standard process and Go runtime metrics.
func Definitions() []*Definition { return definitions }

func define(kind, name, help string, labels []string) *Definition {
	r := &Definition{
		Name:   "phonond_" + name,
		Kind:   kind,
		Help:   help,
		Labels: labels,
		desc:   prometheus.NewDesc("phonond_"+name, help, labels, nil),
	}
	definitions = append(definitions, r)
	return r
}

func gauge(name, help string, labels ...string) *Definition {
	return define("gauge", name, help, labels)
}
func counter(name, help string, labels ...string) *Definition {
	return define("counter", name, help, labels)
}
func histogram(name, help string, labels ...string) *Definition {
	return define("histogram", name, help, labels)
}

// The buckets for the stages of a write start at 0.1 ms and double each time.
const (
	shortestStep = 100e-6
	stepBuckets  = 17
)

func (r *Definition) vec() *prometheus.HistogramVec {
	return prometheus.NewHistogramVec(prometheus.HistogramOpts{
		Name:    r.Name,
		Help:    r.Help,
		Buckets: prometheus.ExponentialBuckets(shortestStep, 2, stepBuckets),
	}, r.Labels)
}

var (
	info  = gauge("info", "Always 1. The labels identify the node and its release.", "node", "region", "version")
	ready = gauge("ready",
		"1 if the node's replicas are caught up, as reported by /readyz, so that another node may be restarted.")
	serve = gauge("serving", "1 if the node serves clients, as reported by /servez.")

	clusterInfo = gauge("cluster_info",
		"Always 1, once the node has joined a cluster. The label is the cluster's name, a slash, and the first eight digits of its id.",
		"phonond_cluster")

	restoring = gauge("restoring",
		"1 while a backup is being restored, or a restore was interrupted: clients may get the error LOADING.")

	commands = counter("commands_total",
		"Commands received from clients. The outcome is ok, failed (an error reply) or rejected (not executed).",
		"command", "outcome")
	commandDuration = histogram("command_duration_seconds",
		"Command latency, excluding the time that a blocking command spent waiting.", "command")
	errorReplies = counter("error_replies_total", "Error replies, by error prefix.", "error")
	keyReads     = counter("key_reads_total",
		"Key and field lookups by read commands. The result is hit or miss.", "result")
	localReads = counter("near_reads_total",
		"Bounded-staleness reads served in the client's region, after READONLY or on resp.replica_listen.")
	readsEverywhere = counter("everywhere_reads_total",
		"Linearizable reads of everywhere keys served in the client's region.")
	localReadStaleness = counter("near_read_age_seconds_total",
		"Total staleness of the reads counted by phonond_near_reads_total.")

	clients        = gauge("clients", "Connected clients.")
	clientsMax     = gauge("clients_max", "Maximum number of connected clients.")
	clientsBlocked = gauge("clients_blocked",
		"Clients in a blocking command, such as one that waits for a lock or a list element.")
	connections = counter("client_connections_total",
		"Client connections. The outcome is accepted, refused, or untrusted if the trusted port's settings kept the client out.",
		"outcome")
	disconnected = counter("clients_disconnected_total",
		"Clients disconnected by the node, by the limit that they exceeded, or outage for resp.close_on_outage.",
		"limit")
	clientBuffers = gauge("client_buffers_bytes", "Memory held by the input and output buffers of all clients.")
	received      = counter("client_received_bytes_total", "Bytes received from clients.")
	sent          = counter("client_sent_bytes_total", "Bytes sent to clients.")
	authFailures  = counter("auth_failures_total", "Failed authentication attempts.")

	leads     = gauge("group_leads", "1 if this node leads the group and serves its requests.", "group")
	hasLeader = gauge("group_has_leader", "1 if the local replica has a leader.", "group")
	writable  = gauge("group_writable",
		"On the leader: 1 if the group accepts all writes, 0 if it rejects some, for example because memory is full, a quorum cannot store them, or a backup is being restored.",
		"group")
	spare = gauge("group_spare_voters",
		"On the leader of a group with at least three voters: how many more can fail before the group becomes unwritable or depends on a slow disk. Negative if there is no write quorum.",
		"group")
	goalMet = gauge("group_goal_met",
		"On the leader, in a cluster of at least three nodes: 1 if the group's healthy voters would survive any one failure that the survival goal covers.",
		"group")
	fatalFailure = gauge("group_fatal_failure",
		"On the leader: 1 for each failure that the survival goal covers but that would stop the group, such as node NAME or region NAME.",
		"group", "failure")
	elected       = counter("group_elected_total", "Times this node has become leader.", "group")
	term          = gauge("group_term", "The Raft term, which increases with each election.", "group")
	lastIndex     = gauge("group_log_index", "Last log index of the local replica.", "group")
	commitIndex   = gauge("group_commit_index", "Commit index of the local replica.", "group")
	appliedIndex  = gauge("group_applied_index", "Applied index of the local replica.", "group")
	leaderContact = gauge("group_leader_contact_seconds",
		"On followers: the time since the last message from the leader.", "group")
	peerLag = gauge("group_peer_lag_entries",
		"On the leader: how many entries a peer lags behind.", "group", "peer")
	peerContact = gauge("group_peer_contact_seconds",
		"On the leader: the time since a peer last responded.", "group", "peer")
	entries       = counter("group_entries_total", "Log entries applied.", "group")
	requests      = counter("group_requests_total", "Requests in the applied log entries.", "group")
	expired       = counter("group_expired_keys_total", "Keys that have expired.", "group")
	dataBytes     = gauge("group_data_bytes", "Estimated memory used by the keys.", "group")
	snapshots     = counter("group_snapshots_total", "Snapshots written.", "group")
	snapshotBytes = gauge("group_snapshot_bytes", "The size of the last snapshot.", "group")
	snapshotTook  = gauge("group_snapshot_duration_seconds", "How long the last snapshot took to write.", "group")
	logWrite      = histogram("log_write_duration_seconds", "Latency of writing and syncing log entries.", "group")
	diskWait      = counter("group_disk_wait_seconds_total",
		"On the leader: the time that clients waited solely for this node's disk, after enough followers had stored the entry.",
		"group")
	apply  = histogram("apply_duration_seconds", "Latency of applying a log entry.", "group")
	commit = histogram("commit_duration_seconds",
		"On the leader: the time from the proposal of an entry until its requests are answered.", "group")

	locks       = gauge("locks_held", "On the leader: locked keys, including semaphores.", "group")
	longestLock = gauge("lock_longest_held_seconds", "On the leader: the age of the oldest held lock.", "group")
	lockWaiters = gauge("lock_waiters",
		"On the leader: blocked commands, such as those that wait for a lock.", "group")
	deadlocks = gauge("deadlocks",
		"On the system group's leader, if all groups respond: cycles of clients that wait for each other's locks.")
	lockGrants = counter("lock_grants_total", "Locks, permits and references granted while this node was leader.")
	lockWaits  = counter("lock_waits_total", "Grants for which a client had to wait.")
	lockEnds   = counter("lock_ends_total",
		"Grants that ended while this node was leader: released, expired or forced.", "how")
	lockWait = histogram("lock_wait_seconds", "How long clients have waited for grants.")
	lockHold = histogram("lock_hold_seconds", "How long grants were held.")
	fencing  = counter("fencing_rejects_total",
		"Replies that told a client of this node that it had lost a lock, a permit or a reference.")
	sessions      = gauge("sessions", "On the leader: open sessions and sub-sessions.", "group")
	sessionsEnded = counter("sessions_ended_total", "Sessions closed or expired while this node was leader.")
	references    = gauge("references", "On the leader: references to resources.", "group")
	completions   = gauge("completions",
		"On the leader: pending completions, which are resources whose last reference was released and whose final work is not done yet.",
		"group")

	oldestRecord = gauge("oldest_record_seconds",
		"On the leader: the time since the first merge of the oldest record that is neither stored nor a dead letter.",
		"group")
	oldestCompletion = gauge("oldest_completion_seconds",
		"On the leader: how long the oldest completion has waited to be stored since its generation ended.", "group")
	failingResources = gauge("failing_resources",
		"On the leader: resources whose oldest completion has failed at least once, and aggregators that have refused a worker or a source in the last 15 minutes.", "group")
	deadLetters = gauge("dead_letters",
		"On the leader: records that are not stored until an operator retries them.", "group")

	mirrorLag = gauge("mirror_lag_seconds",
		"The age of the oldest change not yet copied to the region's Redis, or the time since the replica heard from a leader if that is longer.",
		"group")
	mirrorWaiting = gauge("mirror_waiting_keys", "Changed keys not yet copied to the region's Redis.", "group")
	mirrorOK      = gauge("mirror_ok", "1 if the mirror of the group is in state ok.", "group")

	linkDown = gauge("link_down_seconds",
		"For each peer that this node cannot reach directly: for how long. via is the relay, and is empty if there is none, as when the peer is down. drops is all or large (packets).",
		"peer", "via", "drops")

	diskFree    = gauge("disk_free_bytes", "Free space on the disk of data_dir.")
	diskLevel   = gauge("disk_level", "0 if the disk has enough free space, 1 if it is low, 2 if it is full.")
	diskSlow    = gauge("disk_slow", "1 if log writes take so long that no group should depend on this disk.")
	logDropped  = counter("log_lines_dropped_total", "Log lines that were lost because the log's reader had stalled or exited.")
	memoryUsed  = gauge("memory_used_bytes", "Memory in use, as used_memory in INFO.")
	memoryLimit = gauge("memory_limit_bytes", "The max_memory setting, or 0 for no limit.")
	memoryFull  = gauge("memory_full",
		"1 if the live heap exceeds max_memory: the groups that this node leads reject writes with OOM.")
	certificates = gauge("certificate_end_timestamp_seconds",
		"Expiry time of a certificate of this node. The use is clients, nodes or mirror; with the suffix _ca, it is the CA or intermediate that expires first.",
		"use")
	backupTime   = gauge("last_backup_timestamp_seconds", "Time of the cluster's last backup, or 0 if there is none.")
	backupsLocal = gauge("backups_not_uploaded", "1 if nightly backups are made, but none is uploaded.")
	clockAhead   = gauge("clock_ahead_seconds",
		"Offset of this node's clock from the median of all nodes' clocks; negative if it is behind.")
	timeAhead = gauge("group_time_ahead_seconds",
		"On the leader, if most nodes' clocks agree: the offset of the group's wall time from those clocks.", "group")
	messagesLost  = counter("messages_lost_total", "Published messages that may not have reached a node. A gap counts as one.")
	eventsDropped = counter("events_dropped_total",
		"Keyspace events dropped because they arrived faster than they could be published.")
)
