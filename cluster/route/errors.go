package route

import (
	"errors"
	"fmt"

	"phonond/cluster/group"
	"phonond/cluster/rpc"
	"phonond/cluster/storage"
	"phonond/fsm"
	"phonond/redisproto/resp"
)

// Error is the reason why a request has no reply.
type Error struct {
	Group string
	// Maybe is true if the request may have been applied, or may still be. If it is false, the
	// request was not and will not be applied.
	Maybe   bool
	Request uint64 // the request's number, 0 for reads
	Cause   error
}

func (e *Error) Error() string {
	if e.Maybe {
		return fmt.Sprintf("group %s: request %d: outcome unknown: %v", e.Group, e.Request, e.Cause)
	}
	if e.readTimedOut() {
		return fmt.Sprintf("group %s has not answered in time", e.Group)
	}
	return fmt.Sprintf("group %s: not applied: %v", e.Group, e.Cause)
}

// readTimedOut reports whether a node has got a read, but not answered it.
func (e *Error) readTimedOut() bool { return e.Request == 0 && errors.Is(e.Cause, group.ErrUncertain) }

func (e *Error) Unwrap() error { return e.Cause }

// rejectedForSpace reports whether the request was refused because it needs space or memory, while requests that need none would be
// accepted. If an earlier attempt may have been applied, the result is false: the calls must not be sent in other requests then.
func (e *Error) rejectedForSpace() bool {
	if e.Maybe {
		return false
	}
	why, ok := errors.AsType[*group.NoSpaceError](e.Cause)
	return errors.Is(e.Cause, group.ErrNoMemory) || ok && why.Level == storage.SpaceLow
}

// reconnectHint is a text after which go-redis closes the connection, and so do programs with ioredis that follow its manual
// (reconnectOnError). The next connection may lead to another node. After CLUSTERDOWN alone, only clients that know several
// nodes ask another one; the others repeat the command over the same connection.
const reconnectHint = "-READONLY You can't write against a read only replica"

// Reply returns the error reply for a client. The prefix matters, because client libraries repeat a
// request after CLUSTERDOWN and TRYAGAIN by themselves. So these two stand only for requests that
// were certainly not applied. TIMEOUT, after which no library repeats a request, stands for
// requests that may have been applied.
func (e *Error) Reply() resp.Value {
	_, moving := errors.AsType[*fsm.WrongGroup](e.Cause)
	switch {
	case errors.Is(e.Cause, rpc.ErrTooLarge) && e.Request == 0:
		return resp.Err(fmt.Sprintf("ERR the replies are larger than %d MiB together, too much for one answer of another node: read less at a time, or ask the leader of group %s", rpc.MaxReply>>20, e.Group))
	case errors.Is(e.Cause, rpc.ErrTooLarge):
		return resp.Err(fmt.Sprintf("ERR the replies to this pipeline are larger than %d MiB together and were dropped; group %s has done what it asked for", rpc.MaxReply>>20, e.Group))
	case e.Maybe && moving:
		return errPartialMigrating
	case moving:
		return errMigrating
	case e.Maybe:
		return resp.Err(fmt.Sprintf("TIMEOUT outcome unknown: group %s did not answer request %d in time, it may or may not be applied", e.Group, e.Request))
	case errors.Is(e.Cause, group.ErrBusy):
		return resp.Err(fmt.Sprintf("TRYAGAIN group %s has too many requests waiting, this one was not applied", e.Group))
	case errors.Is(e.Cause, group.ErrConflict):
		return resp.Err(fmt.Sprintf("TRYAGAIN a key that was read has changed in group %s, nothing was applied", e.Group))
	case errors.Is(e.Cause, group.ErrNoMemory):
		return resp.ErrNoMemory
	case errors.Is(e.Cause, rpc.ErrRejected):
		return resp.Err(fmt.Sprintf("ERR the leader of group %s does not know this command, is it of another version? Nothing was applied", e.Group))
	}
	if why, ok := errors.AsType[*group.NoSpaceError](e.Cause); ok {
		return noSpaceReply(e.Group, why)
	}
	if e.readTimedOut() {
		return resp.Err(fmt.Sprintf("CLUSTERDOWN group %s has not answered this read in time", e.Group))
	}
	text := fmt.Sprintf("CLUSTERDOWN group %s has no leader that can be reached, the request was not applied", e.Group)
	if errors.Is(e.Cause, errPartitioned) {
		text += ": this node is cut off, use another one (" + reconnectHint + ")"
	}
	return resp.Err(text)
}

// ErrorReply returns the error reply for a request that has no reply of its group.
func ErrorReply(err error) resp.Value {
	if e, ok := errors.AsType[*Error](err); ok {
		return e.Reply()
	}
	return resp.ErrInternal
}

var (
	errMigrating = resp.Err("TRYAGAIN keys of this command are being moved to another region, nothing was applied")
	// errPartialMigrating is for commands that other groups have applied to their keys.
	errPartialMigrating = resp.Err("TIMEOUT some keys of this command are being moved to another region, and only the others were changed")
	errPartialRestoring = resp.Err("TIMEOUT some keys of this command are being restored, and only those in other regions were changed")
)

// noSpaceReply returns the error reply for a request that was refused for want of disk space. It
// has Redis's prefix for a server that cannot store data, after which no client library repeats a
// request by itself.
func noSpaceReply(name string, why *group.NoSpaceError) resp.Value {
	state, takes := "nearly full", "it takes only what needs no more space"
	if why.Level == storage.SpaceFull {
		state, takes = "full", "it answers reads only"
	}
	return resp.Err(fmt.Sprintf("MISCONF the disks of group %s are %s: %s; %s until there is room, this request was not applied", name, state, why.Where, takes))
}

// outcome is what has become of an attempt to execute a request.
type outcome byte

const (
	completed    outcome = iota // the calls have their replies, or those that have none are to be sent in another request
	unknown                     // it may have been applied, or may still be; only an attempt with the same id can tell
	retryable                   // it was not applied, but the next attempt may be
	unregistered                // likewise, after this run of the node was registered with the group
	unsent                      // likewise, and it has not reached another node
	partitioned                 // likewise, and the next attempt will not either
	conflict                    // a key that it relies on has changed, or its client waits no longer: it was not and will not be applied
	permanent                   // it would be refused again
)

// errOutcomes are those on errors. Any other error leaves the outcome unknown.
var errOutcomes = []struct {
	err error
	is  outcome
}{
	{errPartitioned, partitioned}, // before rpc.ErrUnreachable, which it is, too
	{rpc.ErrUnreachable, unsent},
	{group.ErrNotLeader, retryable},
	{group.ErrBusy, retryable},
	{rpc.ErrNoReplica, retryable},
	{group.ErrUnknownProposer, unregistered},
	{group.ErrConflict, conflict},
	{group.ErrCancelled, conflict},
	{rpc.ErrRejected, permanent},
	{rpc.ErrTooLarge, permanent},
	{group.ErrNoSpace, permanent},
	{group.ErrNoMemory, permanent},
}

// classify returns the verdict on the error of an attempt.
func classify(err error) outcome {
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
