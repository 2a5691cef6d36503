package proposer

import "time"

// minLingerCalls is how many calls an entry must have answered for the next one to wait for their clients.
const minLingerCalls = 8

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
}

// newLinger returns the wait after an entry with this latency, which is about to answer some calls while others are
// queued. lowest is the lowest recent latency.
func newLinger(answered, queued int, latency, lowest time.Duration) linger {
	if answered < minLingerCalls {
		return linger{}
	}
	return linger{calls: queued + answered*2/3, deadline: time.Now().Add(min(latency-lowest, minEntrySpacing))}
}

// delay returns how much longer the next entry waits.
func (l linger) delay(queued int) time.Duration {
	if queued >= l.calls {
		return 0
	}
	return max(time.Until(l.deadline), 0)
}
