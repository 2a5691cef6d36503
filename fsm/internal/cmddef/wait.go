package cmddef

import (
	"slices"

	"phonond/fsm/internal/object"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// Wait is the part of a blocking command's row that tells how it waits.
type Wait struct {
	Queued bool // see [BlockingCall.Queued]
	// Parse fills in what a call waits for, from its arguments.
	Parse func(c *BlockingCall)
	// Timeout returns a call's timeout in ms: 0 means block forever, and -1 do not block.
	Timeout func(args [][]byte) (ms int64, errReply resp.Value)
	// Undo, if not nil, returns the call that gives back what a call took, from a reply with at least two elements.
	Undo func(args [][]byte, reply resp.Value) [][]byte
}

// BlockingCall is a parsed call of a blocking command. There are three kinds:
//
//   - A pop call (BLPOP and similar) removes elements, and is served as soon as one of its keys has
//     any. XREADGROUP counts as a pop call: it consumes stream entries for a consumer group.
//   - A read call (XREAD) changes nothing. It needs no log entry, and one new stream entry serves all
//     calls that wait for it.
//   - A queued call acquires a lock, semaphore permits, or the right to execute a resource's oldest
//     completion (REF.WAITLAST). It is served only when all of its keys are available, and no older
//     queued call waits for any of them.
type BlockingCall struct {
	command.Call
	Keys    [][]byte // the keys that the call waits for; empty if its arguments are invalid
	Queued  bool     // the call is a LOCK, SEM or REF.WAITLAST acquisition, served in FIFO order
	Reads   bool     // the call is an XREAD, which changes nothing
	Grouped bool     // the call is an XREADGROUP
	Group   string   // consumer group of XREADGROUP; calls of different groups do not compete
	Shared  bool     // the call requests a shared lock; several such calls can be served together
	Session string   // the SESSION option of a lock, semaphore or REF.WAITLAST call, or ""
	// Identity is the session and owner name of a queued call. Calls with the same identity and keys get the
	// same grant, even if they arrive through different nodes.
	Identity string

	Claim any   // the parsed arguments of a lock, semaphore or REF.WAITLAST call; nil if invalid
	TTL   int64 // requested TTL of the lock or permits, in ms

	Kind  object.Kind // for BLPOP and similar commands: the type of value to pop from
	first int         // index of a pop call's first key in Args
}

// PopsFrom sets the keys of a pop call: n arguments from first on.
func (c *BlockingCall) PopsFrom(kind object.Kind, first, n int) {
	c.Kind = kind
	c.first = first
	c.Keys = c.Args[first : first+n]
}

// WithKey returns the arguments of a pop call with Keys[i] as its only key.
func (c *BlockingCall) WithKey(i int) [][]byte {
	if len(c.Keys) == 1 {
		return c.Args
	}
	args := slices.Clone(c.Args[:c.first])
	if c.Reads { // the keys are followed by one id each
		return append(args, c.Keys[i], c.Args[c.first+len(c.Keys)+i])
	}
	if c.first == 3 { // BLMPOP and BZMPOP: args[2] is the number of keys
		args[2] = []byte("1")
	}
	args = append(args, c.Keys[i])
	return append(args, c.Args[c.first+len(c.Keys):]...)
}
