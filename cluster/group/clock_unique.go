package group

import (
	"slices"
	"strconv"
	"sync/atomic"
	"time"

	"phonond/fsm"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// The state machine knows the time of day only in whole ms, as the entries have it. Programs take the
// reply of TIME for unique, for example as a member of a sorted set. So the leader adds microseconds
// to these replies, and gives no time twice. The added part is never computed by a replica: it reaches
// the state only through the effects of scripts.

// uniqueTimes are the times that this replica has replied to TIME as leader.
type uniqueTimes struct {
	last atomic.Int64 // the latest of them, Unix µs
}

const (
	// maxTimeLead is how much later than the last entry a new leader begins to serve. An earlier leader
	// that has given more than 1000 times in a ms was ahead of its entries, by less than this.
	maxTimeLead = 10 * time.Millisecond
	// minClockStepBack is by how much the time of day goes back at least if an operator has corrected it. Then
	// TIME follows.
	minClockStepBack = time.Second
)

// next returns the time now, in Unix µs, or the first one after it that was not given before.
func (i *uniqueTimes) next(now int64) int64 {
	for {
		last, at := i.last.Load(), now
		if last >= now && last-now < minClockStepBack.Microseconds() {
			at = last + 1
		}
		if i.last.CompareAndSwap(last, at) {
			return at
		}
	}
}

// waitOutUniqueTimes waits until the cluster clock has passed all times that an earlier leader may have given.
func (g *Group) waitOutUniqueTimes(lead *leadership) {
	g.pause(time.Duration(g.Clock()+maxTimeLead.Milliseconds()-lead.now()) * time.Millisecond)
}

// uniqueTime returns a new time for a reply in which the state machine has given whole ms.
func (g *Group) uniqueTime(reply resp.Value) int64 {
	seconds, _ := strconv.ParseInt(reply.Elems[0].Str, 10, 64)
	us, _ := strconv.ParseInt(reply.Elems[1].Str, 10, 64)
	if lead := g.lead.Load(); lead != nil {
		us += time.Since(lead.start).Microseconds() % 1000
	}
	return g.uniqueTimes.next(seconds*1e6 + us)
}

// isTimeCommand reports whether a call is TIME.
func isTimeCommand(c command.Call) bool { return c.Spec != nil && c.Spec.Name == "time" }

// timeReply returns the reply of TIME for a time in Unix µs.
func timeReply(at int64) resp.Value {
	return resp.Strs(strconv.FormatInt(at/1e6, 10), strconv.FormatInt(at%1e6, 10))
}

// exactTimes returns the replies with new times for the calls of TIME among them. If inTx is true, as for
// MULTI/EXEC, all of them get the same time. The given slice may be part of the state, and stays as it is.
func (g *Group) exactTimes(calls []command.Call, replies []resp.Value, inTx bool) []resp.Value {
	if !slices.ContainsFunc(calls, isTimeCommand) {
		return replies
	}
	replies = slices.Clone(replies)
	at := int64(0)
	for i := range replies {
		if !isTimeCommand(calls[i]) || replies[i].Kind != resp.Array {
			continue
		}
		if at == 0 || !inTx {
			at = g.uniqueTime(replies[i])
		}
		replies[i] = timeReply(at)
	}
	return replies
}

// withExactTimes has the replies to a proposal go through [Group.exactTimes].
func (g *Group) withExactTimes(c *proposal) {
	done, inTx := c.Done, fsm.RequestKind(c.Request[0]) == fsm.Exec
	c.Done = func(replies []resp.Value, err error) { done(g.exactTimes(c.Calls, replies, inTx), err) }
}
