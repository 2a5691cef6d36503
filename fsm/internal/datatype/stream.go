package fsm

import (
	"phonond/fsm/internal/object"
	"phonond/fsm/internal/stream"
	"phonond/redisproto/command"
)

var streamCommands = versionGated(group("stream",
	write("xadd", -5, 1, xaddCmd,
		"key [NOMKSTREAM] [MAXLEN|MINID [=|~] threshold [LIMIT count]] *|id field value [field value ...]",
		"Appends an entry to a stream, and returns its id.").
		flags(command.DenyOOM|command.Fast).since("5.0.0").access("RW update").noOp(xaddNoOp).effect(xaddEffect).
		complexity("O(1)"),
	read("xlen", 2, 1, with(xlenCmd), "key", "Returns the number of entries in a stream, or 0 if it does not exist.").
		flags(command.Fast).since("5.0.0").access("RO").complexity("O(1)"),
	read("xrange", -4, 1, xrangeCmd, "key start end [COUNT count]", "Returns the entries between two ids.").
		since("5.0.0").complexity("O(M)"),
	read("xrevrange", -4, 1, xrevrangeCmd, "key end start [COUNT count]",
		"Returns the entries between two ids, in reverse order.").
		since("5.0.0").complexity("O(M)"),
	write("xdel", -3, 1, withTx(xdelCmd), "key id [id ...]", "Deletes stream entries, and returns the number deleted.").
		flags(command.Fast).since("5.0.0").access("RW delete").complexity("O(M)"),
	write("xtrim", -4, 1, xtrimCmd, "key MAXLEN|MINID [=|~] threshold [LIMIT count]",
		"Removes the oldest entries of a stream, and returns the number removed.").
		since("5.0.0").access("RW delete").complexity("O(M)"),
	write("xsetid", -3, 1, xsetidCmd, "key last-id [ENTRIESADDED entries-added] [MAXDELETEDID max-deleted-id]",
		"Sets the last id of a stream.").
		flags(command.DenyOOM|command.Fast).since("5.0.0").access("RW update").complexity("O(1)"),

	read("xread", -4, 0, xreadCmd, "[COUNT count] [BLOCK milliseconds] STREAMS key [key ...] id [id ...]",
		"Returns the entries after an id in each stream, or blocks until there is one.").
		waits(streamWait).keyword("STREAMS", 1).since("5.0.0").complexity("O(M)"),
	write("xreadgroup", -7, 0, xreadgroupCmd,
		"GROUP group consumer [COUNT count] [BLOCK milliseconds] [NOACK] STREAMS key [key ...] id [id ...]",
		"Returns entries not yet delivered to the consumer group, or blocks until there is one.").
		waits(streamWait).precheck(xreadgroupNoOp).keyword("STREAMS", 4).access("RO access").since("5.0.0").
		complexity("O(M)"),
	write("xack", -4, 1, xackCmd, "key group id [id ...]",
		"Acknowledges pending entries of a consumer group, and returns their number.").
		flags(command.Fast).since("5.0.0").access("RW update").precheck(xackNoOp).complexity("O(M)"),
	read("xpending", -3, 1, xpendingCmd, "key group [[IDLE min-idle-time] start end count [consumer]]",
		"Returns the entries that were delivered but not acknowledged.").
		flags(command.Clock).since("5.0.0").complexity("O(N)"),
	write("xclaim", -6, 1, xclaimCmd,
		"key group consumer min-idle-time id [id ...] [IDLE ms] [TIME unix-time-milliseconds] [RETRYCOUNT count] [FORCE] [JUSTID] [LASTID id]",
		"Transfers pending entries to another consumer.").
		flags(command.Fast).since("5.0.0").access("RW update").complexity("O(M*log(N))"),
	write("xautoclaim", -6, 1, xautoclaimCmd, "key group consumer min-idle-time start [COUNT count] [JUSTID]",
		"Transfers idle pending entries to another consumer.").
		flags(command.Fast).since("6.2.0").access("RW delete").complexity("O(M*log(N))"),

	container("xgroup", "Manages the consumer groups of a stream.",
		write("xgroup|create", -5, 2, xgroupCreateCmd, "key group id|$ [MKSTREAM] [ENTRIESREAD entries-read]",
			"Creates a consumer group.").
			flags(command.DenyOOM).since("5.0.0").access("RW insert").complexity("O(1)"),
		write("xgroup|setid", -5, 2, xgroupSetidCmd, "key group id|$ [ENTRIESREAD entries-read]",
			"Sets the last delivered id of a consumer group.").
			since("5.0.0").access("RW update").complexity("O(1)"),
		write("xgroup|destroy", 4, 2, xgroupDestroyCmd, "key group",
			"Deletes a consumer group, and returns 1 if it existed.").
			since("5.0.0").access("RW delete").complexity("O(N)"),
		write("xgroup|createconsumer", 5, 2, xgroupCreateconsumerCmd, "key group consumer",
			"Creates a consumer, and returns 1 if it is new.").
			flags(command.DenyOOM).since("6.2.0").access("RW insert").complexity("O(1)"),
		write("xgroup|delconsumer", 5, 2, xgroupDelconsumerCmd, "key group consumer",
			"Deletes a consumer, and returns its number of pending entries.").
			since("5.0.0").access("RW delete").complexity("O(N)"),
	).since("5.0.0"),
	container("xinfo", "Inspects a stream.",
		read("xinfo|stream", -3, 2, xinfoStreamCmd, "key [FULL [COUNT count]]", "Describes a stream.").
			since("5.0.0").complexity("O(1)"),
		read("xinfo|groups", 3, 2, xinfoGroupsCmd, "key", "Lists the groups of a stream.").
			since("5.0.0").complexity("O(N)"),
		read("xinfo|consumers", 4, 2, xinfoConsumersCmd, "key group", "Lists the consumers of a group.").
			flags(command.Clock).since("5.0.0").complexity("O(N)"),
	).since("5.0.0"),
	// Before blocking an XREAD, nodes resolve "$" with this internal command: see [Table.LatestIDs].
	read("stream.last", -2, 1, streamLastCmd, "key [key ...]", "Returns the last ids of streams.").
		lastKey(-1, 1).flags(command.Internal),
))

// setStream stores a stream under a key and keeps the key's deadline.
func (t *txn) setStream(key []byte, s *stream.Stream) {
	t.replace(key, record{Value: object.ValueOf(s)})
}
