package proposer

import "time"

// minLingerCalls is how many calls an entry must have answered for the next one to wait for their clients.
const minLingerCalls = 8

// linger delays an entry until two thirds of the last one's clients have sent their next commands. Otherwise the
// clients of different nodes take turns, each node's in an entry of their own.
//
// That matters only if the replicas are busy: entries then take longer than they can, and fewer of them take less
// time in total. So the wait is bounded by the last entry's queueing delay, and is zero on replicas that keep up.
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
