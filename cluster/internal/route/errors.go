package route

import (
	"errors"
	"fmt"

	"phonond/cluster/internal/group/groupapi"
	"phonond/cluster/internal/peer/rpc"
	"phonond/cluster/status"
	"phonond/fsm"
	"phonond/redisproto/replybudget"
	"phonond/redisproto/resp"
)

// Error describes why a request got no reply.
type Error struct {
	Group string
	// Maybe is true if the request may have been applied, or may still be. If false, it was not and never will
	// be.
	Maybe   bool
	Request uint64 // the request's sequence number; 0 for reads
	Cause   error
}

func (e *Error) Error() string {
	if e.Maybe {
		return fmt.Sprintf("group %s: request %d: outcome unknown: %v", e.Group, e.Request, e.Cause)
	}
	if e.readTimedOut() {
		return fmt.Sprintf("group %s: read timed out", e.Group)
	}
	return fmt.Sprintf("group %s: not applied: %v", e.Group, e.Cause)
}

// readTimedOut reports whether a read was sent to a node that did not reply.
func (e *Error) readTimedOut() bool {
	return e.Request == 0 && errors.Is(e.Cause, groupapi.ErrUncertain)
}

func (e *Error) Unwrap() error { return e.Cause }

// Prefix implements [resp.Prefixed], for commands that change the metadata. Data commands use [Error.Reply].
func (e *Error) Prefix() string {
	if e.Maybe {
		return "TIMEOUT"
	}
	return "ERR"
}

// rejectedForSpace reports whether the request was rejected for low disk space or memory, so that its calls
// that need neither can be resent. It is false if an earlier attempt may have been applied, because resending
// under a new id could then apply them twice.
func (e *Error) rejectedForSpace() bool {
	if e.Maybe {
		return false
	}
	why, ok := errors.AsType[*groupapi.NoSpaceError](e.Cause)
	lowOnDisk := ok && why.Level == status.SpaceLow
	return lowOnDisk || errors.Is(e.Cause, groupapi.ErrNoMemory)
}

// reconnectHint makes go-redis close its connection, as do ioredis clients with the documented
// reconnectOnError. The next connection may reach another node. On CLUSTERDOWN alone, only clients that know
// several nodes switch; the others retry on the same connection.
const reconnectHint = "-READONLY You can't write against a read only replica"

// Reply returns the error reply for the client. The prefix matters: client libraries retry automatically after
// CLUSTERDOWN and TRYAGAIN, so those are used only for requests that were certainly not applied. A request that
// may have been applied gets TIMEOUT, which no library retries. If the group did not answer, the reply is a
// [resp.Outage].
func (e *Error) Reply() resp.Value {
	_, moving := errors.AsType[*fsm.WrongGroup](e.Cause)
	switch {
	case errors.Is(e.Cause, replybudget.ErrTooLarge):
		return resp.ErrReplyTooLarge
	case errors.Is(e.Cause, replybudget.ErrNoRoom):
		return resp.ErrReplyMemoryBusy
	case errors.Is(e.Cause, rpc.ErrTooLarge) && e.Request == 0:
		return resp.Err(fmt.Sprintf("ERR the replies exceed the %d MiB that nodes can forward, or the memory of the leader of group %s; read less at a time",
			rpc.MaxReply>>20, e.Group))
	case errors.Is(e.Cause, rpc.ErrTooLarge):
		return resp.Err(fmt.Sprintf("ERR the replies to this pipeline exceed %d MiB and were dropped; group %s did execute the commands",
			rpc.MaxReply>>20, e.Group))
	case e.Maybe && moving:
		return errPartialMigrating
	case moving:
		return errMigrating
	case e.Maybe:
		return resp.Outage(fmt.Sprintf("TIMEOUT outcome unknown: group %s did not answer request %d in time; it may or may not be applied",
			e.Group, e.Request))
	case errors.Is(e.Cause, groupapi.ErrBusy):
		text := fmt.Sprintf("TRYAGAIN group %s has too many requests waiting; this one was not applied", e.Group)
		if errors.Is(e.Cause, errNoLeader) {
			return resp.Outage(text)
		}
		return resp.Err(text)
	case errors.Is(e.Cause, groupapi.ErrConflict):
		return resp.Err(fmt.Sprintf("TRYAGAIN conflict in group %s: a key changed after it was read; nothing was applied",
			e.Group))
	case errors.Is(e.Cause, groupapi.ErrNoMemory):
		return resp.ErrNoMemory
	case errors.Is(e.Cause, rpc.ErrRejected):
		return resp.Err(fmt.Sprintf("ERR the leader of group %s does not support this command; it may run an older release. Nothing was applied",
			e.Group))
	}
	if why, ok := errors.AsType[*groupapi.NoSpaceError](e.Cause); ok {
		return noSpaceReply(e.Group, why)
	}
	if e.readTimedOut() {
		return resp.Outage(fmt.Sprintf("CLUSTERDOWN read timed out in group %s", e.Group))
	}
	text := fmt.Sprintf("CLUSTERDOWN group %s has no leader that can be reached, the request was not applied", e.Group)
	if errors.Is(e.Cause, errPartitioned) {
		text += ": this node is partitioned from the quorum, use another node (" + reconnectHint + ")"
	}
	return resp.Outage(text)
}

// ErrorReply converts an error of [Router.Run] into an error reply.
func ErrorReply(err error) resp.Value {
	if e, ok := errors.AsType[*Error](err); ok {
		return e.Reply()
	}
	return resp.ErrInternal
}

var (
	errMigrating = resp.Err("TRYAGAIN keys of this command are being moved to another region; nothing was applied")
	// The errPartial replies are for multi-group commands that only some groups have applied.
	errPartialMigrating = resp.Err("TIMEOUT partially applied: some keys of this command are being moved to another region, and only the others were changed")
	errPartialRestoring = resp.Err("TIMEOUT partially applied: some keys of this command are being restored, and only the keys in other regions were changed")
	errPartialNoMemory  = resp.Err("TIMEOUT partially applied: a region of this command's keys is out of memory, and only the keys in other regions were changed")
)

// noSpaceReply returns the error reply for a request rejected for lack of disk space. MISCONF is Redis's prefix
// for a server that cannot persist data; no client library retries it.
func noSpaceReply(name string, why *groupapi.NoSpaceError) resp.Value {
	state := "nearly full"
	takes := "it accepts only commands that need no space"
	if why.Level == status.SpaceFull {
		state, takes = "full", "it serves only reads of keys that are not due to expire"
	}
	return resp.Err(fmt.Sprintf("MISCONF the disks of group %s are %s: %s; %s until space is freed, this request was not applied",
		name, state, why.Where, takes))
}

// outcome classifies the result of one attempt.
type outcome byte

const (
	completed    outcome = iota // the group replied; any calls still without a reply need a new request
	unknown                     // possibly applied, now or later; only a retry with the same id can find out
	retryable                   // not applied; a retry may succeed
	unregistered                // not applied; retry after registering the proposer id
	unsent                      // not applied and never sent; a retry may succeed
	partitioned                 // not applied and never sent; a retry would not be sent either
	conflict                    // never applied: a watched key has changed, or the client has stopped waiting
	permanent                   // a retry would be rejected too
)

// errOutcomes maps errors to outcomes. Any other error means an unknown outcome.
var errOutcomes = []struct {
	err error
	is  outcome
}{
	{errPartitioned, partitioned}, // must precede ErrUnreachable, which it wraps
	{rpc.ErrUnreachable, unsent},
	{groupapi.ErrNotLeader, retryable},
	{groupapi.ErrBusy, retryable},
	{rpc.ErrNoReplica, retryable},
	{groupapi.ErrUnknownProposer, unregistered},
	{groupapi.ErrConflict, conflict},
	{groupapi.ErrCancelled, conflict},
	{rpc.ErrRejected, permanent},
	{rpc.ErrTooLarge, permanent},
	{replybudget.ErrNoRoom, permanent}, // see [Router.retryWithinBudget]
	{groupapi.ErrNoSpace, permanent},
	{groupapi.ErrNoMemory, permanent},
}

// classify returns the outcome of an attempt that ended with err, which is nil for a success.
func classify(err error) outcome {
	if err == nil {
		return completed
	}
	if _, elsewhere := errors.AsType[*fsm.WrongGroup](err); elsewhere {
		return completed
	}
	for _, v := range errOutcomes {
		if errors.Is(err, v.err) {
			return v.is
		}
	}
	return unknown
}
