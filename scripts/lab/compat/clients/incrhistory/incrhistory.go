package clients

import (
	"fmt"
	"time"
)

// A client works steadily once steadySteps steps in a row have succeeded, each in less than slowStep.
const (
	steadySteps = 20
	slowStep    = 500 * time.Millisecond
)

// step is the result of one increment.
type step struct {
	at    time.Time
	value int64 // the reply, if err is nil
	err   error
}

// history has one client's steps, in order.
type history []step

// longestPause returns the longest time between two acknowledgements, and the number of errors, among the steps
// that ended after since.
func (h history) longestPause(since time.Time) (pause time.Duration, errors int) {
	last := since
	for _, s := range h {
		switch {
		case s.err == nil:
			if s.at.After(since) {
				pause = max(pause, s.at.Sub(last))
			}
			last = s.at
		case s.at.After(since):
			errors++
		}
	}
	return pause, errors
}

// steadyFrom returns the first time after since from which the client worked steadily.
func (h history) steadyFrom(since time.Time) (_ time.Time, ok bool) {
	run := 0
	for i, s := range h {
		switch {
		case s.err != nil || !s.at.After(since):
			run = 0
		case run > 0 && s.at.Sub(h[i-1].at) >= slowStep:
			run = 1
		default:
			run++
		}
		if run == steadySteps {
			return h[i+1-run].at, true
		}
	}
	return time.Time{}, false
}

// checkDurable returns an error if an acknowledged increment was lost, given the counter's final value. The counter
// may skip values: a failed increment can have been applied, and libraries retry.
func (h history) checkDurable(stored int64) error {
	var last int64
	for _, s := range h {
		if s.err != nil {
			continue
		}
		if s.value <= last {
			return fmt.Errorf("INCR returned %d after %d", s.value, last)
		}
		last = s.value
	}
	if stored < last {
		return fmt.Errorf("the counter is %d, but INCR returned %d", stored, last)
	}
	return nil
}
