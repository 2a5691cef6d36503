package proposer

import "time"

// minLingerCalls is how many calls an entry must have answered for the next one to wait for their clients.
const minLingerCalls = 8

// lingerBackoff is how many entries do not wait after one has waited in vain, as for clients whose next command is a read.
const lingerBackoff = 16

// linger briefly delays an entry, so that it can take more requests. Most clients send their next command as soon as
// they get a reply. An entry that starts right after the last one just misses those commands, so the clients of
// different nodes end up taking turns, each node's in an entry of their own. The entry therefore waits until two thirds
// as many calls have arrived as the last one answered.
//
// Fewer entries save time only if the replicas are busy, which shows as a latency above the lowest recent one. So the
// wait is bounded by that excess, and is zero on replicas that keep up.
type linger struct {
	calls    int       // how many queued calls end the wait; 0 if the next entry does not wait
	deadline time.Time // when the wait ends regardless
	waited   bool      // the entry has been delayed
	skip     int       // how many more entries do not wait
}

// begin sets the wait after an entry with this latency, which is about to answer some calls while others are queued.
// lowest is the lowest recent latency.
func (l *linger) begin(answered, queued int, latency, lowest time.Duration) {
	if l.skip > 0 {
		l.skip--
	} else if answered >= minLingerCalls {
		*l = linger{calls: queued + answered*2/3, deadline: time.Now().Add(min(latency-lowest, minEntrySpacing))}
	}
}

// end ends the wait, because the entry starts.
func (l *linger) end(queued int) {
	if l.waited && queued < l.calls {
		l.skip = lingerBackoff
	}
	*l = linger{skip: l.skip}
}

// delay returns how much longer the next entry waits.
func (l linger) delay(queued int) time.Duration {
	if queued >= l.calls {
		return 0
	}
	return max(time.Until(l.deadline), 0)
}
