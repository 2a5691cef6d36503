// Package fsm is the replicated state machine: the keyspace and its Redis commands, locks, sessions and
// references, and the formats of snapshots and backups. Package group runs one [Machine] per Raft group.
// The data types, data structures and codecs are in the packages below this one, which know nothing of the machine.
//
// Applying an entry is deterministic: the new state and the replies depend only on the old state and the entry.
// The package never uses a clock, the network, files or Raft.
//
// No exported type reaches the storage, not even through an unexported field or method. Otherwise every importer
// would compile all instantiations of the generic trees again. So [Machine], [Table], [Backup] and [Snapshot] are
// interfaces.
//
// # Where to find what
//
// The package has four parts, and a file's name starts with its part. They share one package because a lock is a field
// of a key's record, which commands, expiry, migrations and snapshots all handle.
//
// The machine applies entries and keeps the state:
//
//	machine.go, machine_interface.go   the Machine, its reads, and the interfaces that other packages use
//	machine_apply*        executing an entry: deduplication, clocks and expiry, the commit, the digest, feature levels
//	machine_table*        the command table; package internal/cmddef declares its rows
//	machine_view.go       the state as a read command sees it; machine_txn.go is the same for a write command
//	machine_charge.go     counting the memory that a command allocates
//	machine_read.go       batches of reads outside the log, within the node's memory for replies
//	machine_allowance.go  the limits on the memory of logged calls
//	machine_store*        the keyspace, its indexes and rankings, and its memory (MEMORY USAGE)
//	machine_fork.go       forks for speculative execution; machine_readset.go records what they read
//	machine_random.go     the random numbers of commands
//	machine_wait*         serving blocked calls
//	machine_watch.go      the keys that transactions watch; machine_version.go validates the versions that they read
//	machine_notify.go     keyspace events
//	machine_mirror.go     what the machine tells the change feed
//	machine_everywhere*   local reads and write intents
//	machine_migration*    moving keys between groups
//	machine_restore*      restoring a backup in place
//
// Redis's commands. Those of hashes, lists, sets, sorted sets, streams, positions, bitmaps and HyperLogLogs are in
// package internal/datatype, which lists its files. Here are the others:
//
//	redis_string*         GET and SET with its options; INCR, APPEND and SETRANGE in redis_string_edit.go; LCS
//	redis_key.go          DEL, EXISTS, RENAME, COPY, FLUSHDB and the other commands for keys of any type
//	redis_expire.go       EXPIRE, TTL and PERSIST
//	redis_scan.go, redis_sort.go, redis_dump.go, redis_object.go   KEYS and SCAN; SORT; DUMP and RESTORE; OBJECT
//	redis_script*         EVAL, SCRIPT and the script cache; package lua runs scripts
//	redis_datatype.go     the state as package internal/datatype sees it
//
// The coordination commands. Their rows are in the files coord_*_commands.go:
//
//	coord_lock*           LOCK.* and SEM.*, locks taken with SET NX, and the lock scripts that are built in
//	coord_session*        sessions, their owners, and releasing their grants when they end
//	coord_ref*            REF.*: references, merges, completions and their jobs
//	coord_agg*            AGG.*: aggregators
//	coord_token.go        fencing tokens
//	coord_journal.go      the journal of lock events; coord_stats.go counts locks and sessions
//
// The formats. Log entries are in package oplog, and Redis's RDB format is in package rdb:
//
//	format_snapshot.go    writing and reading snapshots, as described below
//	format_backup*        writing the blocks of a backup, and loading them
//
// The files *_compat.go hold what stored entries and snapshots need, and what the replicas of 0.7.0 do at level 9. The
// other files reach that code through names that begin with "legacy". A reader can take each such predicate to be
// false.
//
// # Snapshots
//
// A snapshot is written in the lowest version that can represent the state, and a reader rejects any other. Each
// version is needed if the state has the following:
//
//   - 2: streams, or has been through any migration
//   - 3: incomplete chunked requests, or "everywhere" prefixes
//   - 4: receipts of REF.MERGE (or has evicted some early), draining sessions, or a value in any other field of version
//     4
//   - 5: a feature level, which it gets from the logged call "level.set"
//   - 6: a migration with a named attempt, or one during which the group was recovered; or watched keys
//   - 7: a session that records its user
//   - 8: a type of records that sqlguard has stored, or the progress of one of its tables
//
// The layouts use the notation of docs/develop/formats.md. The files testdata/snapshot-v*.hex pin them.
//
//	magic          "PHSN"
//	version        u8
//	group          str
//	seed check     u64        hash of the cluster's hash seeds
//	index, term    u64        of the last applied entry
//	epoch          u64
//	counter        u64        the last fencing token minus epoch << 48, modulo 2^64; it wraps only from level 6
//	state version  u64        counts key changes
//	digest         u64
//	clock, wall    v
//	slew           v          ns by which wall time may still be slewed; -1 from the start of a term until the
//	                          clock advances, when wall time may jump forward; 0 after time.set
//	sweep          v          clock of the next scan for idle proposers
//	flushed        16 uv      per database: state version of the last FLUSHDB, FLUSHALL or SWAPDB
//	deleted        1024 uv    state version of the last deletion, by (key hash + db) mod 1024
//	proposers      [proposer] by id
//	scripts        [sha1 str, text str]     SHA-1 in hex
//	sessions       [session]  in hash order
//	last event     uv         index for EVENTS
//	audits         [wall v, db uv, token uv, key str, owner str, reason str,
//	                operator's client str, holder's client str]       oldest first, at most 1000
//	databases      16 [key]   in hash order
//	-- from version 2
//	migration      see below
//	-- from version 3
//	chunks         [proposer u64, seq uv, total length uv, data str]  oldest first, at most 2
//	everywhere     [prefix str, index uv]   index of the everywhere.set that removed the prefix, or 0
//	-- from version 4
//	evicted        v          clock up to which receipts may be missing, or 0
//	receipts       [db u8, resource str, process str, age v,
//	                count uv, last u8, modifications v, generation uv]
//	                          by db, resource and process; the last four fields are the first reply
//	draining       [session id str, reason str]   in hash order; no reason for a clean close
//	guarded        u8         1 if everywhere.guard set the prefixes
//	restore        u8         phase: 0 none, 1 staging, 2 fenced, 3 prepared, 4 applying; unless 0:
//	  id, prefix     str
//	  number         uv       higher for a later restore
//	  block          uv       the last staged block
//	  deleted        2 uv     database and hash up to which old keys are deleted
//	  continued      u8, str  database and key that the next item may continue; only 16 if none
//	  staged         2 [str]  unapplied backup items: keys, then node lists
//	-- from version 5
//	level          uv         the highest argument of level.set, which a leader logs from level 6 on
//	-- from version 6; the first four only if there is a migration
//	released       uv         the slot below which a clear of several entries has deleted outgoing keys
//	recovery       uv         the group's recovery generation, if it was recovered during the migration
//	unconfirmed    u8         1 until the source has learned how far its targets have opened its keys
//	attempts       [source group str, its generation uv, this group's generation uv,
//	                doubtful uv]   by group; the lost replicas may have served the slots below doubtful
//	watched        2 [db u8 and key as one str, missing u8, stamp uv]   the current generation, then the previous,
//	                          in hash order; stamp 0 stands for a hash of the key's version
//	since          v          clock at which the current generation began; absent if no key is watched
//	-- from version 8
//	guarded types  [db u8, type u64, since uv, time v]   oldest first, at most 256; the xxHash64 of a type that
//	                          sqlguard has stored, and the last token and the wall time at the first time
//	seen tables    [token uv, doubted uv, progress v, since uv]   least recently written first, at most 256; the id
//	                          of a table of sqlguard, its highest progress mark, and the last token when that was seen
//	-- from version 9
//	recovered from epoch uv, version uv   of the state from which the group was last recovered
//	last events    uv         the index of the last entry that had events on this replica
//	-- all versions
//	checksum       u64        xxHash64 of all preceding bytes; nothing may follow
//
// If the snapshot's "guarded" is 1, an entry may change "everywhere" keys only if its first call is
// "everywhere.intents". That call declares the entry's write intents (ADR 33): its argument lists the buckets of the
// keys that may change, as sorted u16. A key's bucket is the hash of its tag modulo 4096, and the value 4096 stands for
// all buckets.
//
// The snapshot's "migration" has these fields, which are zero or empty if there has been no migration:
//
//	number           uv   of the latest migration
//	places           str  JSON: before and after, each with slots, rules and spread as in the system state;
//	                      after a cancel also halted (that state's moved), and return while keys move back
//	closed, cleared  uv   the slots below which outgoing keys are closed, and deleted
//	opened           [group str, slot uv]   the slot below which that group's keys are open here
//
// A "proposer" is one run of a node that sends requests, with the replies that are kept for its retries:
//
//	id       u64
//	node     str
//	seen     v    clock of its last request
//	max seq  uv   highest executed
//	acked    uv
//	done     [seq uv, replies [str]]   by seq, with gaps for waits; each reply is an encoded value
//
// A session or sub-session:
//
//	id                  str
//	ttl                 v
//	name, meta, client  str
//	bound               str  the name of the session's binding to a connection, or empty
//	opened              v    clock
//	grace               v    time from that connection's close to expiry
//	losses              v    grants lost while open
//	born                v    higher for a later session with the same id
//	sub-sessions        [group str, last open attempt v (clock), confirmed u8]
//	user                str  from version 7; empty if unknown
//
// A key:
//
//	kind      u8   0 string, 1 list, 2 set, 3 sorted set, 4 hash, 5 stream;
//	               +128 with a lock record, +64 if stored by SET NX or similar
//	key       str
//	deadline  v    clock, or 0; from version 5, a negated wall time for an absolute deadline
//	version   uv
//	token     uv
//	lock           if +128:
//	  mode       u8  0 exclusive, 1 shared, 2 semaphore, 3 references, 4 completions
//	  permanent  u8  1 for a semaphore that is kept without holders
//	  limit      v   of a semaphore, else 0
//	  delay      v   lock delay after an unclean loss
//	  delay end  v   clock until which a key without holders is kept
//	  holders    [holder]  by token; at most 10000, or 1 in mode 0
//	plain          if +64: client str, since v (clock), renewals v
//	value
//
// A holder:
//
//	owner     str
//	token     uv
//	holds     v    reentrancy count, or permits
//	since     v    clock, or 0 if unknown
//	until     v    clock, or 0 for no expiry
//	renewals  v
//	meta, session, client  str
//	again     v    further calls by this owner that were answered with this grant
//
// A value is encoded as the table of kinds in docs/develop/formats.md says, without a dump's version, kind and
// checksum.
//
// # Calls of a migration
//
// A migration logs three internal calls that reuse other encodings:
//
//   - "move.receipts" carries receipts: a "v", how far back in time they are complete, and then the receipts as in a
//     snapshot.
//   - "move.watches" carries watched keys as in a snapshot, without their count.
//   - "move.part" carries a backup block with one part of a large value.
//
// The first argument of a migration's calls is its number. From level 7, those of a source's leader name their attempt
// (ADR 26) there: the number, the recovery generations of the source and of the receiving group, and the source group,
// separated by spaces.
//
// # Resources
//
// docs/develop/formats.md lists the fields of the hash that holds the completions of a resource R.
//
// From level 6, two kinds of timers are stored as lock holders that have an expiry but no session:
//
//   - A holder of "phonon_R.completions" is the backoff before the next attempt to store a record.
//   - A holder of "phonon_R.nodelist", the key that lists R's references, ends a generation at the MAXAGE of REF.MERGE.
//     Its "since" is the time of the generation's first merge, or 0 if the timer only expires references.
//
// A backup omits the fields "deferred", "coalescing", "accepted", "checked" and "uncertain" of the completions hash,
// because its cluster may go on to store those completions. Backups of releases up to 0.7.0 also lack "type" and
// "G.type", unless the resource has a job or a timer.
//
// # Aggregators
//
// From level 7, a resource R is an aggregator if the timer of its node list has the owner "(aggregator)". Its other
// keys are named "R.aggregator.PART", followed by "{R}" unless R has a hash tag. A list is a sequence of strings, each
// after its length as a uvarint.
//
//   - head: a string that holds a list: the open generation; a byte for each field, 1 if that generation uses it;
//     whether it has begun; whether a storing worker has been seen; each field's name and operator
//   - rows.G: a hash with the rows of generation G: a list of values for each key, in the order of the fields
//   - sources: a hash with each source's position
//   - writers: a hash with, for each writer, a list of its position and its expiry in Unix ms
//   - dead: a hash with the generation of each key's newest dead letter
//
// Level 10 adds these:
//
//   - destination: a string that holds a list: the destination; whether a worker has reached it; whether the database
//     has named it; the aggregator that has counted the same source; the generation up to which a mismatch is resolved,
//     and whether by a replay; a list of the aggregators that it has replaced
//   - refusal: a string with a TTL that holds a list: an error, and the refused destination or source
//   - fingerprints: a hash with a list for each source: the samples of its first events, that of its last, and the
//     position at which it began if none is counted
//   - ledger: a hash with a list for each deferred row, named "GENERATION:KEY": the generation that it has moved to, and
//     its values. The empty name has the size of the rows that the next binding holds
//   - provisional: a hash like the ledger, with the rows that were deferred or found in the binding while a generation
//     is unconfirmed. They have moved to no generation yet
//   - splits: a hash with the generation of each path that AGG.SPLIT has recorded
//   - older: a hash with the generation of each dead letter's predecessor for the same key
//   - moved: a string with a token from the last time that a row moved to or from the dead letters
//   - fold: a string that holds a list: the fold of AGG.INDEX, and its cursor
//   - index.dead, index.rows.G: sorted sets of the keys in those parts, scored by their classes under the fold
//
// Its completions have the type "aggregator". A generation's payload is a list of the used fields, the sources'
// positions as a URL query, and from level 10 each source's name and fingerprint. If "G.last" is "(unconfirmed)", the
// generation has no positions. A dead letter's payload is a list of its key and values.
package fsm
