package errtext

// Each reply has two texts. Clients get the first, which may be reworded except for its first word. The second is what
// the digest covers below feature level 6, and must never change: see compat.go.

// ReplyDropped replaces the reply to a read once the replies of its transaction are too long.
var ReplyDropped = reply("ERR the transaction ran, but this read's reply was dropped: the replies exceed 16 MiB; repeat the read alone",
	"ERR the replies of this transaction are longer than 16 MiB")

// RepliesTooLong is the reply to each command of a transaction whose replies are too long before its first write.
var RepliesTooLong = reply("ERR the transaction was not applied: the replies to its reads exceed 16 MiB", "ERR")

// SearchDropped replaces the reply to a search, such as KEYS, once those of its transaction have taken too long.
var SearchDropped = reply("ERR the transaction ran, but not this command: its searches examine too many names; repeat the command alone", "ERR")

// SearchesTooLong is the reply to each command of a transaction whose searches take too long before its first write.
var SearchesTooLong = reply("ERR the transaction was not applied: its searches examine too many names; run KEYS and scans outside it", "ERR")

// TransactionNoMemory is the reply to each command of a transaction that does not fit in memory.
var TransactionNoMemory = reply("OOM the transaction was not applied: it needs more memory than is free below 'maxmemory'", "OOM")

// TransactionTooCostly is the reply to each command of a transaction that would hold up its group for too long.
var TransactionTooCostly = reply("ERR the transaction was not applied: its commands scan or build too much data, and would delay other clients; split it", "ERR")

// ReadDropped replaces the reply to a large read once those of its transaction have taken too long.
var ReadDropped = reply("ERR the transaction ran, but not this command: its reads scan or build too much data; repeat the command alone", "ERR")

// TooManyLookups is the reply to a command that would hold up its group for too long.
var TooManyLookups = reply("ERR the command would make over 32 million lookups, and delay other clients; name fewer keys at a time", "ERR")

// IdleTime is the reply to OBJECT IDLETIME.
var IdleTime = reply("ERR idle time not tracked: phonond does not record when a key is read", "ERR")

// Locks and semaphores.
var (
	Upgrade = reply("UPGRADE cannot upgrade a shared lock; release it first",
		"UPGRADE a shared lock is not made exclusive: release it first")
	LockTTL = reply("ERR invalid expire time: must be at least 1 ms, or 0 when acquiring with SESSION",
		"ERR invalid expire time in lock command: it has to be at least 1 ms, or 0 with a session")
	IsSemaphore = reply("ERR the key is a semaphore, not a lock; use the SEM commands or another key",
		"ERR the key is a semaphore, not a lock")
	IsLock = reply("ERR the key is a lock, not a semaphore; use the LOCK commands or another key",
		"ERR the key is a lock, not a semaphore")
	SetRevokes = reply("ERR this would revoke all grants of a shared lock or semaphore; renew a grant by its token, "+
		"acquire it again if it has expired, or DEL the key", "ERR")
	NotLock = reply("WRONGTYPE the key holds an ordinary string, not a lock",
		"WRONGTYPE the key holds an ordinary string, not a lock")
	Token = reply("ERR the fencing token must be a non-negative integer",
		"ERR the token is not a number")
	Delay = reply("ERR DELAY and WAIT must be non-negative integers, in milliseconds",
		"ERR DELAY and WAIT take a number of milliseconds")
	Older = reply("ERR OLDER must be a non-negative integer, in milliseconds",
		"ERR OLDER takes a number of milliseconds")
	NumKeys = format("ERR numkeys must be an integer from 1 to %v",
		"ERR numkeys has to be a number from 1 to ${1}")
	Meta = format("ERR META is too long (limit %v bytes)",
		"ERR META is longer than ${1} bytes")
	TooManyHolders = format("ERR too many holders (limit %v); retry after one has released the key",
		"ERR ${1} hold it already")
	PartlyHeld = reply("ERR this owner already holds some of these locks but not all; release those first",
		"ERR the owner has some of the locks, and not the others")
	HoldCount = reply("ERR this owner has acquired the reentrant lock too many times without releasing it",
		"ERR the lock was taken too often")
	Limit = format("ERR LIMIT and PERMITS must be integers from 1 to %v",
		"ERR LIMIT and PERMITS are numbers from 1 to ${1}")
	NoSemaphore = reply("ERR no such semaphore; pass LIMIT to create it",
		"ERR there is no such semaphore: LIMIT makes one")
	OtherLimit = format("ERR the semaphore's limit is %v, not %v; omit LIMIT, or change the limit with SEM.LIMIT",
		"ERR the semaphore has ${1} permits, not ${2}")
	OtherPermits = reply("ERR this owner already holds a different number of permits; release them first",
		"ERR the owner has another number of permits")
	OverLimit = format("ERR PERMITS exceeds the semaphore's limit of %v; ask for fewer, or raise the limit with SEM.LIMIT",
		"ERR the semaphore has no more than ${1} permits")
	FutureEvent = format("ERR the cursor is ahead of the latest lock event (%v); start again from 0 or $",
		"ERR there was no such event: the last one is ${1}")
	Compacted = format("COMPACTED lock events up to %v have been discarded; read the current locks with LOCK.LIST, then start again from 0",
		"COMPACTED events up to ${1} are no more kept: begin with 0, after a look at the locks")
	TokenTooHigh = format("ERR cannot raise fencing tokens to %v: it is too far above the latest token, %v",
		"ERR the token ${1} is too high to go on from: this cluster is at ${2}")
)

// Sessions and references.
var (
	NoSession = reply("NOSESSION no such session, or it has expired or been closed; open a new one with SESSION.OPEN",
		"NOSESSION the session is not known, or has ended")
	ForeignSession = reply("NOPERM this session belongs to another user; open your own, with another ID", "NOPERM")
	OtherTTL       = reply("ERR a session with this ID is already open with a different TTL; pass the same TTL, or use another ID",
		"ERR the session is open, with another time to live")
	Wait = reply("ERR WAIT must be a non-negative integer, in milliseconds",
		"ERR WAIT takes a number of milliseconds")
	NeedsSession = reply("ERR REF.WAITLAST requires SESSION, so that another process can take over if this one dies",
		"ERR REF.WAITLAST needs a SESSION: with it another is elected if this one dies")
	// Clients match the words "too many generations".
	QueueFull = reply("ERR too many generations of this resource await completion; list them with REF.PENDING, and check its workers",
		"ERR too many generations of the resource wait to be completed: see REF.PENDING and REF.WAITLAST")
	Digest = reply("ERR invalid digest: pass the SHA-256 of the stored payload as 64 hex digits, or an empty string if there is no payload",
		"ERR the digest must be empty, or the SHA-256 of the stored payload in 64 hexadecimal digits")
	RecordType = format("ERR TYPE must be 1 to %v bytes long",
		"ERR TYPE must have 1 to ${1} bytes")
	PayloadKey = reply("WRONGTYPE the resource's key holds a lock or a value that is not a string; use another resource name",
		"WRONGTYPE the key of the resource holds a lock, or a value that is not a string")
	Merged = reply("MERGED this process name has already released the resource with REF.MERGE; use a new name for each reference",
		"MERGED this process name has merged into the resource: use a new name for each reference")
)

// Replicated reads, migrations and restores.
var (
	NoIntent = reply("TRYAGAIN the command was not applied: its key is read in every region, and some were not notified in time; retry",
		"TRYAGAIN the command changes a key that is read in every region, and was not applied")
	Migration = reply("ERR key migration step rejected: another migration is in progress, or the arguments are invalid",
		"ERR another move of keys is under way, or the arguments are wrong")
	BackupItem = reply("ERR the backup data is corrupt or in an unsupported format",
		"ERR not the keys of a backup")
	Unprepared = reply("ERR cannot apply the restore: this group has not received the whole backup yet",
		"ERR the group has not staged the whole backup")
	Incomplete = reply("TRYAGAIN cannot take a backup while another one is being restored; retry when the restore has finished",
		"TRYAGAIN the region has only a part of its keys, because a backup is being restored")
)

// The system group.
var (
	State = reply("ERR the cluster metadata is invalid, or was written by a newer release",
		"ERR system: not a state this program knows")
	Node = reply("ERR invalid node description: cannot decode its JSON",
		"ERR not what a node says of itself")
	Setting = reply("ERR cannot store the setting: its name or value is invalid or too long, or there are too many settings",
		"ERR not a setting, or one too many")
	NotMember = format("ERR node %v is not a member of this cluster",
		"ERR node ${1} has no seat in this cluster")
	OtherIdentity = format("ERR the node ID %v is taken by a member in region %v; use that member's data directory and region, or another ID",
		"ERR node ${1} has its seat in region ${2}, with another data directory")
	Restarted = format("ERR this update is stale: node %v has restarted since it was sent",
		"ERR node ${1} has been started again since")
)

// AcceptAdvice takes a table's fingerprint and a resource's name. It is the last argument of the table's mismatches.
const AcceptAdvice = `The table's fingerprint is %08x. The record waits in the cluster. Connect the worker to the right cluster and database; or, if this cluster is to write this table, run "phononctl records resolve %v --accept"`

// The table of sqlguard. Only the prefix of these replies is ever hashed.
var (
	TableForeign   = format("MISMATCH the table phonond_generations belongs to the cluster %v, and this is the cluster %v. %v", "MISMATCH")
	TableDisplaced = format("MISMATCH the table phonond_generations was taken over by the cluster %v, and this is the cluster %v. %v", "MISMATCH")
	TableEmpty     = format("MISMATCH the table phonond_generations is empty or new, but the cluster %v has stored this type of record in an older one. %v", "MISMATCH")
	TableTaken     = format("MISMATCH the table phonond_generations was last written by the cluster %v, and this is the cluster %v, which has the same origin but was not restored after that write. %v", "MISMATCH")
	TableAhead     = format("MISMATCH the table phonond_generations is at generation %v, but the cluster %v has only reached %v: another cluster has written it, or a recovery has replaced these nodes. %v", "MISMATCH")
	TableBehind    = format("MISMATCH the table phonond_generations has lost writes: it is as of %v, but had a write at %v. The database was restored, has failed over to a replica that lagged, or is a copy. %v", "MISMATCH")
	PossiblyStored = format(`UNCERTAIN possibly stored: the guard is at generation %v, as after a restore, a recovery or a takeover. If that is the record's own, another cluster may have stored only a part of it. If the database lacks this record, store it with "phononctl records retry"; otherwise use "phononctl records drop"`, "UNCERTAIN")
	Marks          = reply("ERR the table phonond_generations has an invalid row with db = -1; delete that row", "ERR")

	ClaimEnded             = reply("NOCLAIM the claim of this record has ended, and the table phonond_generations may be a wrong one; claim the record again", "NOCLAIM")
	PossiblyRepeated       = reply(`UNCERTAIN possibly stored: an attempt seems to have committed before the record became a dead letter. If the database lacks this record, store it with "phononctl records retry"; otherwise use "phononctl records drop"`, "UNCERTAIN")
	TableEmptyAfterRestore = format("MISMATCH the table phonond_generations is empty, but the cluster %v was restored from a backup, so its records may belong in an older one. %v", "MISMATCH")
)

// resolveAdvice takes an aggregator's name.
const resolveAdvice = `The rows wait in the cluster. If sources still have all events, run "phononctl records resolve %v --replay" to count them again; otherwise use --accept to go on from the database as it is`

// missingAdvice differs, because a replay without a guard counts all events again.
const missingAdvice = `The rows wait in the cluster. If the table is empty, run "phononctl records resolve %v --replay" to count the sources from their start; if only the guard is gone, use --accept`

// Aggregators. Only the prefix of these replies is ever hashed.
var (
	NoAggregator     = reply("NOAGGREGATOR no such aggregator; create it with AGG.DECLARE", "NOAGGREGATOR")
	Unconfirmed      = reply("UNCONFIRMED the sources' positions may be older than the database's; retry when a worker that stores this aggregator has compared them", "UNCONFIRMED")
	NoClaim          = reply("NOCLAIM this token does not hold a generation of the aggregator; claim one again", "NOCLAIM")
	RowCursor        = reply("NOCLAIM the cursor is invalid, or the aggregator has migrated; claim the generation again", "NOCLAIM")
	LevelPending     = reply("TRYAGAIN the command was not applied: the upgrade is just finishing; retry", "TRYAGAIN")
	GuardBehind      = format("MISMATCH the database is behind: its guard is at generation %v, but %v was stored; it was restored, or a replica that lagged was promoted. "+resolveAdvice, "MISMATCH")
	GuardMissing     = format("MISMATCH the database is behind: it has no guard, but generation %v was stored; it is new, or was emptied. "+missingAdvice, "MISMATCH")
	GuardForeign     = format("MISMATCH the database was written by another cluster: its guard is at generation %v, which this cluster has not stored. "+resolveAdvice, "MISMATCH")
	GuardHasSource   = format("MISMATCH the database was written by another cluster, or before the aggregator was deleted: it has events of the source %v, which was then read from its start. "+resolveAdvice, "MISMATCH")
	OtherCluster     = format(`MISMATCH the database was written by another cluster; its guard belongs to the cluster %v, which wrote it at %v, and this one is %v. The rows wait in the cluster. Connect to this cluster's own database. If the other cluster is gone for good, run "phononctl records resolve %v --accept"`, "MISMATCH")
	OtherTable       = format(`MISMATCH the guard covers %v, but this worker stores in %v. The rows wait in the cluster. If the table was renamed, run "phononctl records resolve %v --accept"`, "MISMATCH")
	OtherDestination = format(`MISMATCH the aggregator %v is stored in %v, but this worker stores in %v. Give each destination an aggregator of its own. To move the aggregator there, stop its other workers, and run "phononctl records resolve %v --accept" within 15 minutes`, "MISMATCH")
	CountedByOther   = format(`MISMATCH the source %v was counted into %v by the aggregator %v of database %v, and would count twice by %v of database %v. The rows wait in the cluster. If this aggregator replaces that one, run "phononctl records resolve %v --replay" to go on from its positions; to count both, use --accept`, "MISMATCH")
	DeferredByOther  = format(`MISMATCH the source %v was counted into %v by the aggregator %v of database %v, which still has %v deferred rows. The rows wait in the cluster. Mend the table, and run a worker of that aggregator until it has stored them`, "MISMATCH")
	SkipsEvents      = format(`MISMATCH the source %v is counted up to position %v, but this reader starts at %v, and would skip the events in between. Ask the aggregator for the source's position, and read on from there. If those events are gone, run "phononctl records forget %v %v"`, "MISMATCH")
	SkipsStart       = format(`MISMATCH the source %v began at position %v, and none of its events is counted, but this reader starts at %v. Read the source from its start. If those events are gone, run "phononctl records forget %v %v"`, "MISMATCH")
	SkipsReader      = format(`MISMATCH a reader of the source %v has begun at position %v, which is not counted, but this one goes on at %v, and would skip the events in between. Ask the aggregator for the source's position, also after each rebalance, and read on from there. If those events are gone, run "phononctl records forget %v %v"`, "MISMATCH")
	OtherEvents      = format(`MISMATCH the source %v is counted up to position %v, but this reader has other events at position %v than were counted: the source has started again, as a rotated file does, or its keys or sums depend on the time of reading. Read files with the aggregator's log reader, and resume other sources after their position. To count the source from its start, run "phononctl records forget %v %v"`, "MISMATCH")
	Destination      = reply("ERR the destination must be table:NAME, store, or, without a guard, unguarded", "ERR")
	Binding          = reply("ERR phonond_aggregators has a row with a negative db that is damaged, or was written by a later release", "ERR")
	Samples          = format("ERR the samples must be at most %v of position:hash, separated by commas, and a hash of 8 or 16 hexadecimal digits", "ERR")
	TooManyDeferred  = format("ERR too many deferred rows (limit %v MiB); all rows wait until the table is mended", "ERR")
	Lineage          = reply("ERR the call does not name its cluster", "ERR")
	NotAggregator    = reply("WRONGTYPE a resource with this name has references or records; give the aggregator another name", "WRONGTYPE")
	IsAggregator     = reply("WRONGTYPE the resource is an aggregator; use the AGG commands", "WRONGTYPE")
	AggregatorInUse  = reply("BUSY the aggregator has records or workers; stop the workers, and store or drop the records", "BUSY")
	AggregatorName   = format("ERR an aggregator's name must be 1 to %v bytes long, with braces only around a hash tag", "ERR")
	Label            = format("ERR the name of a field, source or writer, and a position, must be 1 to %v bytes long", "ERR")
	Operator         = reply("ERR the operator must be sum, min, max or last", "ERR")
	OtherOperator    = format("ERR the field '%v' is declared with the operator %v, not %v; use a new field", "ERR")
	Undeclared       = format("NOAGGREGATOR the aggregator has no field '%v'; add it with AGG.DECLARE", "NOAGGREGATOR")
	UnstoredField    = format("ERR rows have values for the field '%v', which this worker does not store; they wait for one that does", "ERR")
	TooManyFields    = format("ERR too many fields (limit %v)", "ERR")
	TooManySources   = format("ERR too many sources (limit %v); delete finished ones with AGG.FORGET", "ERR")
	TooManyRows      = format("ERR too many rows in one call (limit %v)", "ERR")
	NumFields        = reply("ERR FIELDS needs a positive count, and that many different fields", "ERR")
	RowWidth         = reply("ERR each row needs a key, and one value for each of the FIELDS", "ERR")
	CellSize         = format("ERR a row's key or value is too long (limit %v bytes)", "ERR")
	NotNumber        = format("ERR a value of the field '%v' is neither a 64-bit integer nor a finite float", "ERR")
	NotTyped         = format("ERR a value of the field '%v' is not valid for its operator", "ERR")
	UnknownTypes     = reply("NOTYPES rows have tuples, UUIDs, dates, times or decimals, which this worker does not know; they wait for one of release 0.6.0 or later", "NOTYPES")
	KeyType          = format("KEYTYPE the key has the types %v, but unstored rows have keys with %v, which the table may take for the same; use the same types in all processes", "KEYTYPE")
	SamePosition     = reply("ERR the position must differ from the previous one", "ERR")
	Positions        = reply("ERR this generation needs the positions that were stored with an earlier one, or an empty string if there are none", "ERR")
	Every            = format("ERR EVERY must be an integer from 1 to %v, in milliseconds", "ERR")
)

// Replies that no release up to 0.3.0 has. Only their prefix is ever hashed.
var (
	Generation  = reply("ERR the generation must be a non-negative integer", "ERR")
	MaxAttempts = reply("ERR MAXATTEMPTS must be a positive integer", "ERR")
	MaxAge      = format("ERR MAXAGE must be an integer from 1 to %v, in milliseconds", "ERR")
	RecordState = format("ERR STATE must be one of %v", "ERR")
	Executing   = reply("BUSY a worker is processing this record; retry when its attempt has ended", "BUSY")
	Locked      = reply("BUSY a process holds the lock of this resource; retry when it is released", "BUSY")
	JobField    = reply("ERR this field holds the state of a job; use REF.RETRY or REF.DROP", "ERR")
	Overwritten = reply("ERR key migration step rejected: another leader is sending the same key", "ERR")
)
