package leadership

import (
	"slices"
	"strconv"
	"sync/atomic"
	"time"

	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// Entries carry wall-clock time in whole ms, but applications treat TIME replies as unique, for example as
// sorted set members. So the leader adds microseconds and never returns the same time twice. Followers never
// compute the microseconds, which reach the state only through script effects.

// uniqueTimes generates the leader's TIME replies.
type uniqueTimes struct {
	last atomic.Int64 // the last time returned by TIME, in Unix µs
}

const (
	// maxTimeLead bounds how far TIME replies run ahead of the log's timestamps, as they do above 1000 replies
	// per ms. A new leader waits this long past the last entry before it serves.
	maxTimeLead = 10 * time.Millisecond
	// minClockStepBack is the smallest backward step that counts as an operator's correction of the cluster
	// wall time. TIME follows such a step.
	minClockStepBack = time.Second
)

// next returns now, in Unix µs, or the first later time that has not been returned yet.
func (i *uniqueTimes) next(now int64) int64 {
	for {
		last := i.last.Load()
		at := now
		if last >= now && last-now < minClockStepBack.Microseconds() {
			at = last + 1
		}
		if i.last.CompareAndSwap(last, at) {
			return at
		}
	}
}

// UniqueTime refines the state machine's millisecond TIME reply to a unique time in µs.
func (t *Tracker) UniqueTime(reply resp.Value) int64 {
	// The reply is [seconds, microseconds], and the latter are a multiple of 1000. The leader's monotonic clock
	// supplies the last three digits.
	seconds, _ := strconv.ParseInt(reply.Elems[0].Str, 10, 64)
	us, _ := strconv.ParseInt(reply.Elems[1].Str, 10, 64)
	if lead := t.Current(); lead != nil {
		us += time.Since(lead.Start).Microseconds() % 1000
	}
	return t.times.next(seconds*1e6 + us)
}

// IsTimeCommand reports whether a call is TIME.
func IsTimeCommand(c command.Call) bool { return c.Spec != nil && c.Spec.Name == "time" }

// TimeReply returns the reply of TIME for a time in Unix µs.
func TimeReply(at int64) resp.Value {
	return resp.Strs(strconv.FormatInt(at/1e6, 10), strconv.FormatInt(at%1e6, 10))
}

// ExactTimes returns replies with a unique time for each TIME call. If inTx is true (MULTI/EXEC), all get the
// same time. It does not modify replies, which may belong to the state machine.
func (t *Tracker) ExactTimes(calls []command.Call, replies []resp.Value, inTx bool) []resp.Value {
	if !slices.ContainsFunc(calls, IsTimeCommand) {
		return replies
	}
	replies = slices.Clone(replies)
	at := int64(0)
	for i := range replies {
		if !IsTimeCommand(calls[i]) || replies[i].Kind != resp.Array {
			continue
		}
		if at == 0 || !inTx {
			at = t.UniqueTime(replies[i])
		}
		replies[i] = TimeReply(at)
	}
	return replies
}
