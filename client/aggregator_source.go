package client

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"
)

const (
	// pendingCheckTime is how long Close checks the sources after it has failed to store the rows.
	pendingCheckTime = time.Second
	// incarnationTime is how long Flush and Close wait to learn whether the aggregator has changed.
	incarnationTime = time.Second
)

// source is what this process knows about one source. After a restart, the application may replay events that are
// counted already. These are ignored, so last can be behind counted.
type source[K comparable] struct {
	chain   *chain[K] // the batches that the cluster has not acknowledged
	counted Position  // events up to this position are counted, or in a batch
	last    Position  // the position of the previous event, even if that was ignored
	event   rowsEvent[K]
	told    bool // ErrSourceLost has been returned to the application

	// These serve [source.doubt].
	asked   bool     // the application has called Position
	begun   bool     // it has passed an event since the position was read
	warned  bool     // a doubt has been logged
	reached Position // the previous event before the source was lost, if it was
}

// coveredBy reports whether the cluster, being at the given position, has all events that this process has counted.
func (s *source[K]) coveredBy(at Position) bool { return !at.before(s.counted) }

// doubt returns a warning if the first event after the position was read suggests that the reader has not resumed from
// there. It is no error, because positions need not be consecutive.
func (s *source[K]) doubt(first Position) string {
	switch {
	case !s.asked && s.counted.kind == offsetPosition && first.after(s.counted) && first.offset-1 > s.counted.offset:
		return fmt.Sprintf("the source is at position %v, but its first event is at %v, so up to %d events may be "+
			"skipped; call Position, and read on from there", s.counted, first, uint64(first.offset-s.counted.offset-1))
	case s.reached.IsZero() || first.kind != s.reached.kind || !first.after(s.reached):
	case s.counted.before(s.reached) || !first.after(s.counted):
		return fmt.Sprintf("the source was lost at %v and is at position %v, but its reader goes on at %v, so events "+
			"may be skipped; read on from Position, and give each consumer of a stream's group its own source",
			s.reached, s.counted, first)
	}
	return ""
}

// addFrom adds an event of a source, unless it is counted already. It may return a warning to log. The sender's mutex
// must be held.
func (a *Aggregator[K, V]) addFrom(s *source[K], at Position, rows []Row[K, V]) (doubt string, _ error) {
	if err := a.setEvent(rows...); err != nil {
		return "", err
	}
	switch {
	case s.chain.lost != nil:
		s.told = true
		return "", s.chain.lost
	case at.IsZero():
		return "", fmt.Errorf("%w: an event of %s has no position", ErrRecord, s.chain.name)
	case !s.counted.IsZero() && at.kind != s.counted.kind:
		return "", fmt.Errorf("%w: %s is at %v, and %v is of another kind", ErrRecord, s.chain.name, s.counted, at)
	case at == s.last && slices.Equal(a.event.keys, s.event.keys) && slices.Equal(a.event.values, s.event.values):
		return "", nil // the same event again
	case at == s.last:
		return "", fmt.Errorf(
			"%w: the positions of %s must increase, but %v is repeated; for an event with several keys, use AddManyFrom",
			ErrRecord, s.chain.name, at)
	case !at.after(s.last):
		return "", fmt.Errorf("%w: the positions of %s must increase, but %v follows %v; to read a source again, "+
			"as after a rebalance, first call Position, and read on from there", ErrRecord, s.chain.name, at, s.last)
	}

	if !s.begun && !s.warned {
		doubt = s.doubt(at)
		s.warned = doubt != ""
	}
	s.begun = true
	if at.after(s.counted) {
		a.sender.add(s.chain, &a.event, at)
		s.counted = at
	}
	s.last = at
	// The source keeps this event to recognize a repetition. Swapping the buffers avoids a copy.
	s.event, a.event = a.event, s.event
	return doubt, nil
}

// resume asks the cluster for a source's position, and returns where the application must read on. If the process's own
// state of the source disagrees with the cluster, it starts afresh from the cluster's position.
//
// Starting afresh may drop events that the application has added. A caller that asks only to report its progress would
// not read them again, and they would be skipped silently. So resume first returns [ErrSourceLost], once.
func (a *Aggregator[K, V]) resume(ctx context.Context, name string, asked bool) (at Position, _ error) {
	if name == "" || len(name) > maxLabel {
		return at, fmt.Errorf("%w: the name of a source must have 1 to %d bytes", ErrConfig, maxLabel)
	}
	// The incarnation is read first, so that a change between the two reads is noticed later.
	if a.incarnation.Load() == nil {
		incarnation, err := a.cluster.incarnation(ctx)
		if err != nil {
			return at, err
		}
		a.incarnation.CompareAndSwap(nil, incarnation)
	}
	at, cell, err := a.cluster.position(ctx, name)
	if err != nil {
		return at, err
	}

	a.sender.mu.Lock()
	defer a.sender.mu.Unlock()
	fresh := &source[K]{chain: &chain[K]{name: name, acknowledged: cell}, counted: at, asked: asked}
	switch s := a.sources[name]; {
	case s == nil:
	case s.told: // the application knows of the loss
		fresh.reached = s.last
		fresh.warned = s.warned
	case s.chain.lost == nil && s.chain.acknowledged == cell:
		// The cluster is where this process left it. The application may rewind, so any position may come next.
		s.last = Position{}
		s.asked = s.asked || asked
		return s.counted, nil
	case s.chain.lost == nil && s.coveredBy(at): // another reader is ahead
		fresh.warned = s.warned
	default: // events were lost, and the application does not know yet
		s.told = true
		if s.chain.lost == nil {
			s.chain.lose(a.cluster.schema.name, cell)
		}
		return Position{}, s.chain.lost
	}
	a.sources[name] = fresh
	return at, nil
}

// checkSources marks the sources whose acknowledged events the cluster has dropped, as in a replay. A busy reader
// learns that from its next batch, but an idle one only here.
func (a *Aggregator[K, V]) checkSources(ctx context.Context) error {
	a.sender.mu.Lock()
	none := len(a.sources) == 0
	a.sender.mu.Unlock()
	if none || a.settled.Load() || a.cluster.c.open.Err() != nil {
		return nil
	}

	current, err := a.currentIncarnation(ctx)
	a.incarnation.CompareAndSwap(nil, current) // the first one after an upgrade of the cluster is no change
	if current != nil && *current != *a.incarnation.Load() {
		a.changed.Store(true)
		if err = a.compareSources(ctx); err == nil {
			a.incarnation.Store(current)
			a.changed.Store(false)
		}
	}
	if err != nil {
		return fmt.Errorf("cannot tell whether %s still has the events of its sources: %w", a.cluster.schema.name, err)
	}
	return nil
}

// currentIncarnation returns nil if the cluster does not tell it. The events are durable, so an outage is no error,
// unless the aggregator is known to have changed.
func (a *Aggregator[K, V]) currentIncarnation(ctx context.Context) (*int64, error) {
	if a.changed.Load() {
		return a.cluster.incarnation(ctx)
	}
	limited, cancel := context.WithTimeout(ctx, incarnationTime)
	defer cancel()
	current, err := a.cluster.incarnation(limited)
	switch {
	case !isUnavailable(err):
		a.unchecked.Store(false)
		return current, err
	case !a.cluster.declared.Load(): // the cluster has said that it has lost the aggregator
		return a.cluster.incarnation(ctx)
	case !a.unchecked.Swap(true):
		slog.Warn("phonond: the events are flushed, but the cluster does not answer whether the aggregator was deleted "+
			"or replayed since", "name", a.cluster.schema.name, "error", err)
	}
	return nil, nil
}

// compareSources marks the sources whose position in the cluster is before the acknowledged one.
func (a *Aggregator[K, V]) compareSources(ctx context.Context) error {
	acknowledged := map[*chain[K]]Position{}
	a.sender.mu.Lock()
	for _, s := range a.sources {
		if at, err := ParsePosition(s.chain.acknowledged); err == nil && s.chain.lost == nil {
			acknowledged[s.chain] = at
		}
	}
	a.sender.mu.Unlock()

	for c, want := range acknowledged {
		at, cell, err := a.cluster.position(ctx, c.name)
		if err != nil {
			return err
		}
		a.sender.mu.Lock()
		if at.before(want) && c.lost == nil {
			c.lose(a.cluster.schema.name, cell)
			a.sender.discard(c)
		}
		a.sender.mu.Unlock()
	}
	return nil
}

// untoldLosses returns the errors of the lost sources that the application does not know of yet.
func (a *Aggregator[K, V]) untoldLosses() error {
	a.sender.mu.Lock()
	defer a.sender.mu.Unlock()
	var lost []error
	for _, s := range a.sources {
		if s.chain.lost != nil && !s.told {
			s.told = true
			lost = append(lost, s.chain.lost)
		}
	}
	return errors.Join(lost...)
}
