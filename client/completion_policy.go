package client

import (
	"errors"
	"maps"
	"math"
	"sync"
	"time"

	"phonond/client/internal/sqltable"
)

// The default limits on a record's attempts. The higher one lasts about a day, so that an outage of the database
// does not turn every record into a dead letter.
const (
	attemptsWhileWorking = 10
	attemptsDuringOutage = 2880
	// workingWindow is how long a stored record counts as proof that the database works.
	workingWindow = time.Minute
	// minStrikes is how often a record must fail while the database works before the lower limit applies. An outage
	// leaves every record with many attempts, so one failure after it, or after a brief recovery, proves nothing.
	minStrikes = 3
	// Strikes are kept for strikeTTL after the latest one, and for at most maxStruck records.
	strikeTTL = 15 * time.Minute
	maxStruck = 50_000
)

// retryPolicy decides when a failing record becomes a dead letter.
type retryPolicy struct {
	maxAttempts int // 0 for the default

	mu         sync.Mutex
	lastStored time.Time
	strikes    map[generationID]strikes
	swept      time.Time
}

// strikes counts the failures that are probably a record's own fault, because the database has stored another record
// shortly before each of them.
type strikes struct {
	count  int
	latest time.Time
}

func (r *retryPolicy) noteStored() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.lastStored = time.Now()
}

// batchLimit returns the lowest MAXATTEMPTS that a record of a failed batch may get if it fails alone.
func (r *retryPolicy) batchLimit() int {
	r.mu.Lock()
	defer r.mu.Unlock()
	switch {
	case r.maxAttempts > 0:
		return r.maxAttempts
	case time.Since(r.lastStored) < workingWindow:
		return attemptsWhileWorking
	}
	return attemptsDuringOutage
}

// noteFailed records that a claim has failed alone, and returns its MAXATTEMPTS.
func (r *retryPolicy) noteFailed(c *job, err error) int {
	_, unsafeJournal := errors.AsType[sqltable.JournalError](err)
	switch {
	case unsafeJournal:
		return math.MaxInt
	case errors.Is(err, errUnsuitable):
		return max(r.maxAttempts, attemptsDuringOutage)
	case errors.Is(err, errPermanent):
		return 1
	case errors.Is(err, ErrMismatch):
		return math.MaxInt
	case r.maxAttempts > 0:
		return r.maxAttempts
	case r.strike(generationID{resource: c.Resource, generation: c.Generation}) >= minStrikes:
		return attemptsWhileWorking
	}
	return attemptsDuringOutage
}

// strike counts a failure against a record, and returns its strikes. It returns 0 unless another record has been
// stored recently, and since the previous strike.
func (r *retryPolicy) strike(id generationID) int {
	r.mu.Lock()
	defer r.mu.Unlock()
	now := time.Now()
	if now.Sub(r.swept) >= workingWindow {
		maps.DeleteFunc(r.strikes, func(_ generationID, s strikes) bool { return now.Sub(s.latest) >= strikeTTL })
		r.swept = now
	}

	s, known := r.strikes[id]
	databaseWorks := now.Sub(r.lastStored) < workingWindow && r.lastStored.After(s.latest)
	hasRoom := known || len(r.strikes) < maxStruck
	if !databaseWorks || !hasRoom {
		return 0
	}
	if r.strikes == nil {
		r.strikes = map[generationID]strikes{}
	}
	r.strikes[id] = strikes{count: s.count + 1, latest: now}
	return s.count + 1
}
