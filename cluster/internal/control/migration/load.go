package migration

import (
	"cmp"
	"context"
	"errors"
	"iter"
	"slices"
	"strconv"
	"sync"
	"time"

	"phonond/cluster/internal/route/sessionlease"
	"phonond/fsm"
)

const (
	// maxRequests is how many requests with keys one chunk has in flight to a group. It keeps an oversized slot from
	// filling the leader's queue.
	maxRequests = 16
	// maxSessions is how many sessions one chunk extends to a group at a time. Each takes several round trips.
	maxSessions = 256
	// partFactor is the size of the parts of a large value, as a multiple of [Limits.Chunk]. Each takes a round trip.
	partFactor = 4
)

// load stores the keys of one chunk in one destination group, which hides them from clients until it opens their slots.
type load struct {
	m     *migration
	state fsm.Backup
	to    string
	bytes int64 // the size of the keys that still exist

	mu       sync.Mutex
	delay    time.Duration // how much longer the load took than its round trips
	versions []string      // for move.open: the database, name and version of each key that was sent in parts
}

// run sends the keys and all that belongs to them, and raises the destination's fencing tokens above token.
func (l *load) run(keys []fsm.KeyName, token int64) error {
	began := time.Now()
	jobs := []func() (requests int, err error){
		func() (int, error) {
			_, err := l.m.probe(l.to, fsm.RaiseTokens, strconv.FormatInt(token, 10))
			return 1, err
		},
		func() (int, error) {
			return l.sendChunks(fsm.MoveReceipts, l.state.ReceiptChunks(fsm.BackupBlock/4, keys))
		},
		func() (int, error) {
			return l.sendChunks(fsm.MoveWatches, slices.Values(l.state.WatchChunks(fsm.BackupBlock/4, keys)))
		},
	}
	limit := len(jobs) + maxRequests // only the jobs with keys count towards maxRequests
	for _, batch := range l.batches(keys) {
		jobs = append(jobs, func() (int, error) { return l.sendKeys(batch) })
	}

	_, err := inParallel(jobs, limit, func(job func() (int, error)) error {
		requests, err := job()
		l.mu.Lock()
		defer l.mu.Unlock()
		l.delay = max(l.delay, time.Since(began)-time.Duration(requests)*l.m.trips.to(l.to))
		return err
	})
	if err != nil {
		return err
	}

	// Create the owning sessions in the destination after their keys, so that even a full group accepts them.
	queued, err := inParallel(l.state.Sessions(keys), maxSessions, l.extendSession)
	l.delay += queued
	return err
}

// batches divides keys into lists of up to [Limits.Chunk] bytes. A larger key is alone in its list. It also sets
// l.bytes.
func (l *load) batches(keys []fsm.KeyName) (list [][]fsm.KeyName) {
	first := 0
	bytes := int64(0)
	for i, k := range keys {
		size := l.state.Size(k) + keyBytes
		if size > keyBytes {
			l.bytes += size
		}
		if i > first && bytes+size > l.m.Limits.Chunk {
			list = append(list, keys[first:i])
			first = i
			bytes = 0
		}
		bytes += size
	}
	if first < len(keys) {
		list = append(list, keys[first:])
	}
	return list
}

// sendKeys sends one batch, block by block, and returns the number of requests.
//
// A large value is alone in its batch, and is sent in parts that the destination appends to each other. A deposed
// leader may be sending the same value, and its parts must not mix with these. So the reply to each part is the key's
// new version, which the next part must name. The last version goes into l.versions, for move.open to check.
func (l *load) sendKeys(batch []fsm.KeyName) (requests int, err error) {
	size := partFactor * l.m.Limits.Chunk
	first := batch[0]
	args := []string{fsm.MoveLoad, l.m.attempt(l.to)}
	inParts := l.state.Size(first) > size
	if inParts {
		args = []string{fsm.MovePart, l.m.attempt(l.to), strconv.Itoa(first.DB), first.Key}
	}

	var version []string
	for block := range l.state.MigrationBlocks(int(size), batch) {
		if !l.m.from.IsLeader() { // the new leader sends the keys again
			return requests, errDeposed
		}
		reply, err := l.m.send(l.to, slices.Concat(args, []string{string(block)}, version)...)
		if err != nil {
			return requests, err
		}
		requests++
		if inParts {
			version = []string{strconv.FormatInt(reply.Int, 10)}
		}
	}
	if version != nil {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.versions = slices.Concat(l.versions, args[2:], version)
	}
	return requests, nil
}

// sendChunks sends each chunk as the argument of the named command.
func (l *load) sendChunks(name string, chunks iter.Seq[string]) (requests int, err error) {
	for chunk := range chunks {
		if err := l.m.exec(l.to, name, l.m.attempt(l.to), chunk); err != nil {
			return requests, err
		}
		requests++
	}
	return requests, nil
}

func (l *load) extendSession(id string) error {
	// The timeout covers another node's abandoned attempt: see ADR 16.
	ctx, cancel := context.WithTimeout(l.m.Tasks.Ctx, 2*stepTimeout)
	defer cancel()
	errReply := l.m.Router.Get().Sessions.Extend(ctx, id, l.to)
	// The session has closed meanwhile; its copy in the destination would hold the keys until its TTL expires.
	if sessionlease.Lost(errReply) {
		errReply = l.m.Router.Get().Sessions.CloseSubsession(ctx, id, l.to, "its session has ended")
	}
	if errReply.IsError() {
		return errors.New(errReply.Str)
	}
	return nil
}

// inParallel calls f for each item, up to limit at a time, and starts no more calls after an error. It returns how
// long the last call had to wait for its turn, and the first error.
func inParallel[T any](items []T, limit int, f func(T) error) (queued time.Duration, err error) {
	began := time.Now()
	results := make(chan error)
	running := 0
	for _, item := range items {
		if running == limit {
			err = <-results
			running--
			if err != nil {
				break
			}
		}
		running++
		queued = time.Since(began)
		go func() { results <- f(item) }()
	}
	for range running {
		err = cmp.Or(err, <-results)
	}
	return queued, err
}
