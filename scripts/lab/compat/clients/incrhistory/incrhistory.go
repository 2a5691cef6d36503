// Package incrhistory checks the history of a client that increments one counter during failovers. It is apart from
// package clients so that its tests do not compile every client library.
package incrhistory

import (
	"fmt"
	"time"
)

// A client works steadily once steadySteps steps in a row have succeeded, each in less than slowStep.
const (
	steadySteps = 20
	slowStep    = 500 * time.Millisecond
)

// Step is the result of one increment.
type Step struct {
	At    time.Time
	Value int64 // the reply, if Err is nil
	Err   error
}

// History has one client's steps, in order.
type History []Step

// LongestPause returns the longest time between two acknowledgements, and the number of errors, among the steps
// that ended after since.
func (h History) LongestPause(since time.Time) (pause time.Duration, errors int) {
	last := since
	for _, s := range h {
		switch {
		case s.Err == nil:
			if s.At.After(since) {
				pause = max(pause, s.At.Sub(last))
			}
			last = s.At
		case s.At.After(since):
			errors++
		}
	}
	return pause, errors
}

// SteadyFrom returns the first time after since from which the client worked steadily.
func (h History) SteadyFrom(since time.Time) (_ time.Time, ok bool) {
	run := 0
	for i, s := range h {
		switch {
		case s.Err != nil || !s.At.After(since):
			run = 0
		case run > 0 && s.At.Sub(h[i-1].At) >= slowStep:
			run = 1
		default:
			run++
		}
		if run == steadySteps {
			return h[i+1-run].At, true
		}
	}
	return time.Time{}, false
}

// CheckDurable returns an error if an acknowledged increment was lost, given the counter's final value. The counter
// may skip values: a failed increment can have been applied, and libraries retry.
func (h History) CheckDurable(stored int64) error {
	var last int64
	for _, s := range h {
		if s.Err != nil {
			continue
		}
		if s.Value <= last {
			return fmt.Errorf("INCR returned %d after %d", s.Value, last)
		}
		last = s.Value
	}
	if stored < last {
		return fmt.Errorf("the counter is %d, but INCR returned %d", stored, last)
	}
	return nil
}
