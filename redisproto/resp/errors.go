package resp

import "strings"

// Err returns an error reply. The text starts with its prefix, such as "ERR ".
func Err(text string) Value { return Value{Kind: Error, Str: text} }

// Outage returns an error reply that means that the data cannot be reached at all, where Redis would be down. The mark
// is not encoded, so neither a script nor another node can produce it.
func Outage(text string) Value { return Value{Kind: Error, outage: true, Str: text} }

// IsOutage reports whether v was made by [Outage].
func (v Value) IsOutage() bool { return v.outage }

var lineEnds = strings.NewReplacer("\r", " ", "\n", " ")

// OneLine replaces line ends by spaces: an error reply is a single line.
func OneLine(text string) string { return lineEnds.Replace(text) }

// Redis's error replies, verbatim: clients match their prefixes, and people search for their texts.
var (
	ErrWrongType     = Err("WRONGTYPE Operation against a key holding the wrong kind of value")
	ErrSyntax        = Err("ERR syntax error")
	ErrNotInteger    = Err("ERR value is not an integer or out of range")
	ErrNotPositive   = Err("ERR value is out of range, must be positive")
	ErrNotFloat      = Err("ERR value is not a valid float")
	ErrHashNotInt    = Err("ERR hash value is not an integer")
	ErrHashNotFloat  = Err("ERR hash value is not a float")
	ErrOverflow      = Err("ERR increment or decrement would overflow")
	ErrNaN           = Err("ERR increment would produce NaN or Infinity")
	ErrNoSuchKey     = Err("ERR no such key")
	ErrOutOfRange    = Err("ERR index out of range")
	ErrOffsetRange   = Err("ERR offset is out of range")
	ErrStringTooLong = Err("ERR string exceeds maximum allowed size (proto-max-bulk-len)")
	ErrMinMaxFloat   = Err("ERR min or max is not a float")
	ErrNoScript      = Err("NOSCRIPT No matching script. Please use EVAL.")
	ErrNotBusy       = Err("NOTBUSY No scripts in execution right now.")
	ErrInvalidCursor = Err("ERR invalid cursor")
	ErrDBIndex       = Err("ERR DB index is out of range")
	ErrNoAuth        = Err("NOAUTH Authentication required.")
	ErrCrossSlot     = Err("CROSSSLOT Keys in request don't hash to the same slot")
	ErrNoMemory      = Err("OOM command not allowed when used memory > 'maxmemory'.")
	// ErrReplyTooLarge and ErrReplyMemoryBusy answer a read whose reply does not fit into a node's memory for replies.
	ErrReplyTooLarge   = Err("ERR the reply is too large for the node's memory; read less at a time, or raise max_memory")
	ErrReplyMemoryBusy = Err("TRYAGAIN other clients' large reads use the node's memory or CPUs; nothing was applied")
	// ErrVersionGated is the reply to a command that some nodes do not support yet. They would halt on its log
	// entry.
	ErrVersionGated = Err("ERR this command can be used when all nodes have been upgraded; phononctl status lists the older ones")
	// ErrInternal is the reply if a defect of the server, such as a panic, prevents the
	// execution of a command.
	ErrInternal = Err("ERR internal error, the command was not applied")
)

// ErrArity returns the reply to a command with too few or too many arguments.
func ErrArity(name string) Value {
	return Err("ERR wrong number of arguments for '" + name + "' command")
}

// ErrInvalidExpire returns the reply to a time to live that is out of range.
func ErrInvalidExpire(name string) Value {
	return Err("ERR invalid expire time in '" + name + "' command")
}
