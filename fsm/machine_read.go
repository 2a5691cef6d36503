package fsm

import (
	"sync"

	"phonond/redisproto/command"
	"phonond/redisproto/replybudget"
	"phonond/redisproto/resp"
)

// reading runs a batch of calls outside the log, within a claim on the node's memory for replies.
type reading struct {
	view    view
	meter   meter
	claim   replybudget.Claim
	granted int64 // what the claim's hold has granted so far
	ceiling int64 // the most that the batch may use up to the current call, or 0 for no limit
	effort  int64 // the time that the batch has taken, in the unit of [meter.effort]
	quick   int64 // the effort up to which it needs no turn
	hasTurn bool
}

// quickReadFactor times [Config.ReadReplyBytes], 512 KiB, is the effort above which a batch needs a turn on a CPU. That
// is about a millisecond.
const quickReadFactor = 2

// minSpare is the least that a reading asks for beyond its need, so that most batches ask only once.
const minSpare = 4 << 10

var readings = sync.Pool{New: func() any { return new(reading) }}

// newReading returns a reading for one call of [reading.run].
func (m *machine) newReading(claim replybudget.Claim) *reading {
	r := readings.Get().(*reading)
	r.claim, r.quick = claim, quickReadFactor*m.cfg.ReadReplyBytes
	r.meter.reading = r
	r.view = view{untracked: m, meter: &r.meter}
	return r
}

// raiseLimit makes the meter's limit cover what it has counted, and reports whether that was possible.
func (r *reading) raiseLimit() bool {
	used := r.meter.used
	if r.ceiling != 0 && used > r.ceiling {
		return false
	}
	if used > r.granted {
		taken, ok := r.claim.Hold.Take(used-r.granted, max(used/8, minSpare))
		if !ok {
			return false
		}
		r.granted += taken
	}
	r.meter.limit = r.granted
	if r.ceiling != 0 {
		r.meter.limit = min(r.granted, r.ceiling)
	}
	return true
}

// spend accounts for the time of what the batch is about to do, and reports whether it may go on. r is nil in the log.
func (r *reading) spend(effort int64) bool {
	if r == nil {
		return true
	}
	r.effort += effort
	switch {
	case r.ceiling != 0 && r.effort > r.ceiling:
		return false
	case r.hasTurn || r.effort <= r.quick:
		return true
	}
	r.hasTurn = r.claim.Hold.TakeTurn()
	return r.hasTurn
}

// run returns what execute replies to each call. It returns nil if execute fails, or if the replies do not fit. If the
// claim lets it stop early, the calls that do not fit get zero replies instead. Only the result remains charged.
//
// The strings of a reply count, although most are shared with the state: they outlive it if their keys change.
func (r *reading) run(calls []command.Call, execute func(*view, command.Call) (resp.Value, bool)) []resp.Value {
	var replies []resp.Value
	kept := int64(0)
	defer func() {
		r.claim.Hold.Refund(r.granted - kept)
		if r.hasTurn && r.claim.Large > 0 { // otherwise the batch may be a part of one command, whose others need it too
			r.claim.Hold.EndTurn()
		}
		*r = reading{}
		readings.Put(r)
	}()
	for i, c := range calls {
		if i == r.claim.Large {
			r.ceiling, r.meter.limit = r.claim.Part, 0
		}
		r.view.db, r.meter.compared = c.DB, 0
		reply, ok := execute(&r.view, c)

		r.meter.used = kept // temporary data is garbage by now
		fits := ok && reply.Kind != resp.None && r.meter.add(reply.Memory())
		if !fits {
			if !ok || r.claim.Part == 0 {
				replies, kept = nil, 0
			}
			break
		}
		if replies == nil {
			replies = make([]resp.Value, len(calls))
		}
		replies[i], kept = reply, r.meter.used
	}
	return replies
}

func (m *machine) ReadAll(calls []command.Call, claim replybudget.Claim) []resp.Value {
	return m.newReading(claim).run(calls, func(v *view, c command.Call) (resp.Value, bool) { return m.read(v, c), true })
}

func (m *machine) NoOps(calls []command.Call, limit int64) []resp.Value {
	replies := m.newReading(replybudget.Claim{Part: limit}).run(calls, m.noOp)
	if replies == nil || replies[len(replies)-1].Kind == resp.None {
		return nil
	}
	return replies
}
