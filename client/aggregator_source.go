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

// errNewSource is returned by [sender.addFrom] until the source's position has been read from the cluster.
var errNewSource = errors.New("client: the source has not been resumed")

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

// addFrom adds an event of a source, unless it is counted already. It may return a warning. The caller logs that,
// without the mutex, because a log handler may add events.
func (s *sender[K]) addFrom(ctx context.Context, name string, at Position, fill fillEvent[K]) (doubt string, _ error) {
	if err := s.lockWithRoom(ctx); err != nil {
		return "", err
	}
	defer s.mu.Unlock()
	src := s.sources[name]
	if src == nil {
		return "", errNewSource
	}
	if err := fill(&s.event); err != nil {
		return "", err
	}
	switch {
	case src.chain.lost != nil:
		src.told = true
		return "", src.chain.lost
	case at.IsZero():
		return "", fmt.Errorf("%w: an event of %s has no position", ErrRecord, src.chain.name)
	case !src.counted.IsZero() && at.kind != src.counted.kind:
		return "", fmt.Errorf("%w: %s is at %v, and %v is of another kind",
			ErrRecord, src.chain.name, src.counted, at)
	case at == src.last && slices.Equal(s.event.keys, src.event.keys) && slices.Equal(s.event.values, src.event.values):
		return "", nil // the same event again
	case at == src.last:
		return "", fmt.Errorf(
			"%w: the positions of %s must increase, but %v is repeated; for an event with several keys, use AddManyFrom",
			ErrRecord, src.chain.name, at)
	case !at.after(src.last):
		return "", fmt.Errorf("%w: the positions of %s must increase, but %v follows %v; to read a source again, "+
			"as after a rebalance, first call Position, and read on from there",
			ErrRecord, src.chain.name, at, src.last)
	}

	if !src.begun && !src.warned {
		doubt = src.doubt(at)
		src.warned = doubt != ""
	}
	src.begun = true
	if at.after(src.counted) {
		s.add(src.chain, &s.event, at)
		src.counted = at
	}
	src.last = at
	// The source keeps this event to recognize a repetition. Swapping the buffers avoids a copy.
	src.event, s.event = s.event, src.event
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
		a.incarnation.CompareAndSwap(nil, &incarnation)
	}
	at, cell, err := a.cluster.position(ctx, name)
	if err != nil {
		return at, err
	}
	return a.sender.resume(name, at, cell, asked)
}

// resume reconciles a source with its position in the cluster, whose encoding is cell. See [Aggregator.resume].
func (s *sender[K]) resume(name string, at Position, cell string, asked bool) (Position, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	fresh := &source[K]{chain: &chain[K]{name: name, acknowledged: cell}, counted: at, asked: asked}
	switch src := s.sources[name]; {
	case src == nil:
	case src.told: // the application knows of the loss
		fresh.reached = src.last
		fresh.warned = src.warned
	case src.chain.lost == nil && src.chain.acknowledged == cell:
		// The cluster is where this process left it. The application may rewind, so any position may come next.
		src.last = Position{}
		src.asked = src.asked || asked
		return src.counted, nil
	case src.chain.lost == nil && src.coveredBy(at): // another reader is ahead
		fresh.warned = src.warned
	default: // events were lost, and the application does not know yet
		src.told = true
		if src.chain.lost == nil {
			src.chain.lose(s.cluster.schema.name, cell)
		}
		return Position{}, src.chain.lost
	}
	s.sources[name] = fresh
	return at, nil
}

// checkSources marks the sources whose acknowledged events the cluster has dropped, as in a replay. A busy reader
// learns that from its next batch, but an idle one only here.
func (a *Aggregator[K, V]) checkSources(ctx context.Context) error {
	if !a.sender.hasSources() || a.closed.Load() || a.cluster.c.open.Err() != nil {
		return nil
	}

	last := *a.incarnation.Load() // it was set before the first source
	current, err := a.currentIncarnation(ctx, last)
	if err == nil && current != last {
		a.changed.Store(true)
		if err = a.compareSources(ctx); err == nil {
			a.incarnation.Store(&current)
			a.changed.Store(false)
		}
	}
	if err != nil {
		return fmt.Errorf("cannot tell whether %s still has the events of its sources: %w", a.cluster.schema.name, err)
	}
	return nil
}

// currentIncarnation returns last if the cluster does not answer. The events are durable, so an outage is no error,
// unless the aggregator is known to have changed.
func (a *Aggregator[K, V]) currentIncarnation(ctx context.Context, last int64) (int64, error) {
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
	return last, nil
}

// compareSources marks the sources whose position in the cluster is before the acknowledged one.
func (a *Aggregator[K, V]) compareSources(ctx context.Context) error {
	for c, want := range a.sender.acknowledgedPositions() {
		at, cell, err := a.cluster.position(ctx, c.name)
		if err != nil {
			return err
		}
		if at.before(want) {
			a.sender.loseSource(c, cell)
		}
	}
	return nil
}

func (s *sender[K]) hasSources() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.sources) > 0
}

// acknowledgedPositions returns the position that the cluster has acknowledged for each source that is not lost.
func (s *sender[K]) acknowledgedPositions() map[*chain[K]]Position {
	s.mu.Lock()
	defer s.mu.Unlock()
	positions := map[*chain[K]]Position{}
	for _, src := range s.sources {
		if at, err := ParsePosition(src.chain.acknowledged); err == nil && src.chain.lost == nil {
			positions[src.chain] = at
		}
	}
	return positions
}

// loseSource marks a source as lost, because the cluster is at another position, and discards its batches.
func (s *sender[K]) loseSource(c *chain[K], position string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if c.lost == nil {
		c.lose(s.cluster.schema.name, position)
		s.discard(c)
	}
}

// untoldLosses returns the errors of the lost sources that the application does not know of yet.
func (s *sender[K]) untoldLosses() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	var lost []error
	for _, src := range s.sources {
		if src.chain.lost != nil && !src.told {
			src.told = true
			lost = append(lost, src.chain.lost)
		}
	}
	return errors.Join(lost...)
}
