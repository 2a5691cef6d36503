package client

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"time"

	"phonond/client/internal/wire"
)

const (
	// pendingCheckTime is how long Close checks the sources after it has failed to store the rows.
	pendingCheckTime = time.Second
	// incarnationTime is how long Flush and Close wait to learn whether the aggregator has changed.
	incarnationTime = time.Second
)

// These results of [sender.addFrom] name the call to the cluster that is due. It is made without the mutex.
var (
	errNewSource   = errors.New("client: the source has not been resumed")
	errNotAdmitted = errors.New("client: the reader's first event has not been admitted")
	errDiffers     = errors.New("client: the event differs from the counted one")
	errUnsampled   = errors.New("client: the cluster lacks samples that the reader has taken")
)

// source is what this process knows about one source. After a restart, the application may replay events that are
// counted already. These are ignored, so last can be behind counted.
type source[K comparable] struct {
	chain   *chain[K] // the batches that the cluster has not acknowledged
	counted Position  // events up to this position are counted, or in a batch
	event   rowsEvent[K]
	told    bool // the chain's error has been returned to the application
	reader

	warned bool // a doubt has been logged
	loss   loss[K]
}

// loss is where a reader was when its source was lost. It is zero if there was no loss.
type loss[K comparable] struct {
	reached, earlier Position     // see [reader.last] and [reader.earlier]
	event            rowsEvent[K] // the one at reached
}

// isPassedBy reports whether a reader that begins at first goes on from where it was, rather than going back.
func (l *loss[K]) isPassedBy(first Position) bool {
	return !l.reached.IsZero() && first.kind == l.reached.kind && first.after(l.reached)
}

// reader is what the application has done with a source since its position was read.
type reader struct {
	asked      bool     // it has called Position
	admitted   Position // where the cluster has let it begin
	last       Position // the position of the previous event, even if that was ignored
	earlier    Position // that of the latest event with rows before it
	comparison comparison
	supplement supplement
}

// coveredBy reports whether the cluster, being at the given position, has all events that this process has counted.
func (s *source[K]) coveredBy(at Position) bool { return !at.before(s.counted) }

// needsAdmission reports whether the cluster must agree to a reader's first event. It records where the reader
// begins, so that no other one skips the events of one that has died before it has sent them. Positions need not be
// consecutive, so a reader that has asked where to go on is trusted.
func (s *source[K]) needsAdmission(first Position) bool {
	if first == s.admitted || !first.after(s.counted) {
		return false
	}
	return s.counted.IsZero() || !s.asked
}

// skips reports whether the first event after a loss passes over events that the application has added, and that are
// not counted. Positions alone do not tell, because a reader may add several events as one, at the last position. But
// such an event has the keys of the lost one, and differs from it if an earlier one was lost too.
func (s *source[K]) skips(first Position, e *rowsEvent[K]) bool {
	l := &s.loss
	if len(l.event.keys) == 0 || !l.isPassedBy(first) || !s.counted.before(l.reached) {
		return false
	}
	keys := make(map[K]bool, len(e.keys))
	for _, key := range e.keys {
		keys[key] = true
	}
	return slices.ContainsFunc(l.event.keys, func(key K) bool { return !keys[key] }) ||
		s.counted.before(l.earlier) && e.equals(&l.event)
}

// doubt returns a warning if the first event after a loss suggests that the reader has asked for the position, but not
// resumed from there. It is no error, because positions need not be consecutive.
func (s *source[K]) doubt(first Position) string {
	reached := s.loss.reached
	if s.loss.isPassedBy(first) && (s.counted.before(reached) || !first.after(s.counted)) {
		return fmt.Sprintf("the source was lost at %v and is at position %v, but its reader goes on at %v, so events "+
			"may be skipped; read on from Position, and give each consumer of a stream's group its own source",
			reached, s.counted, first)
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
	case at == src.last && s.event.equals(&src.event):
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

	first := src.last.IsZero()
	if first && src.skips(at, &s.event) {
		src.chain.lost, src.told = fmt.Errorf("%w: the events of the source %q of %s up to position %v were lost, "+
			"but its reader goes on at %v; call Position, and read on from there",
			ErrMismatch, name, s.cluster.schema.name, src.loss.reached, at), true
		return "", src.chain.lost
	}
	if first && src.needsAdmission(at) {
		return "", errNotAdmitted
	}
	if first {
		src.supplement.beginAt(at)
	}
	if src.comparison.reaches(at) && !src.comparison.accepts(s.sample(at), first) {
		return "", errDiffers
	}
	if !src.supplement.counted.IsZero() {
		if src.supplement.wants(at) {
			src.supplement.take(s.sample(at))
		}
		if !at.before(src.supplement.counted) {
			return "", errUnsampled
		}
	}
	if first && !src.warned {
		doubt = src.doubt(at)
		src.warned = doubt != ""
	}
	if at.after(src.counted) {
		s.add(src.chain, &s.event, at)
		src.counted = at
	}
	if len(src.event.keys) > 0 {
		src.earlier = src.last
	}
	src.last = at
	// The source keeps this event to recognize a repetition. Swapping the buffers avoids a copy.
	src.event, s.event = s.event, src.event
	return doubt, nil
}

// sample returns that of the event that is being added. s.mu must be held.
func (s *sender[K]) sample(at Position) eventSample {
	return eventSample{position: at, hash: s.event.hash(s.cluster.schema)}
}

// sendSupplement gives the cluster the samples that it lacks.
func (a *Aggregator[K, V]) sendSupplement(ctx context.Context, name string) error {
	a.sender.mu.Lock()
	src := a.sender.sources[name]
	s := src.supplement
	a.sender.mu.Unlock()
	if len(s.head) == 0 { // another goroutine has read the position meanwhile
		return nil
	}
	switch _, err := a.cluster.call(ctx, "AGG.SAMPLE", name, s.counted.cell(), strings.Join(s.head, ","), s.tail); {
	case isUnavailable(err):
		return withOutcome(ErrNotApplied, err)
	case err != nil:
		return err
	}
	a.sender.mu.Lock()
	defer a.sender.mu.Unlock()
	src.supplement = supplement{}
	return nil
}

// admit asks the cluster whether a reader may begin at a position.
func (a *Aggregator[K, V]) admit(ctx context.Context, name string, first Position) error {
	switch _, err := a.cluster.call(ctx, "AGG.BEGIN", name, first.cell()); {
	case wire.IsSourceLimit(err):
		return a.sender.refuseReader(name, sourceLimitError(a.cluster.schema.name, name, err))
	case isUnavailable(err):
		return withOutcome(ErrNotApplied, err)
	case errors.Is(err, ErrMismatch):
		return a.sender.refuseReader(name, err)
	case err != nil:
		return err
	}
	a.sender.mu.Lock()
	defer a.sender.mu.Unlock()
	a.sender.sources[name].admitted = first
	return nil
}

// refuseDifferent refuses a reader whose events are not those that were counted. The cluster shows that in its status,
// and words the error.
func (a *Aggregator[K, V]) refuseDifferent(ctx context.Context, name string, at Position) error {
	aggregator := a.cluster.schema.name
	refusal := a.sender.refuseReader(name, fmt.Errorf("%w: the source %q of %s has other events up to position %v than "+
		"those that were counted; if it has started again, run \"phononctl records forget %s %s\"",
		ErrMismatch, name, aggregator, at, shellWord(aggregator), shellWord(name)))
	if _, err := a.cluster.call(ctx, "AGG.DIFFERS", name, at.cell()); errors.Is(err, ErrMismatch) && !isUnavailable(err) {
		return a.sender.refuseReader(name, err)
	}
	return refusal
}

// refuseReader makes each event of a source fail with refusal, until its position is read again. It returns refusal.
func (s *sender[K]) refuseReader(name string, refusal error) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	src := s.sources[name]
	src.chain.lost, src.told = refusal, true
	src.reader = reader{}
	return refusal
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
	state, err := a.cluster.source(ctx, name)
	if err != nil {
		return at, err
	}
	return a.sender.resume(state, asked)
}

// resume reconciles a source with its state in the cluster. See [Aggregator.resume].
func (s *sender[K]) resume(state sourceState, asked bool) (Position, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	at, cell := state.position, state.position.cell()
	fresh := &source[K]{
		chain:   &chain[K]{name: state.name, acknowledged: cell},
		counted: at,
		reader:  reader{asked: asked, comparison: newComparison(state), supplement: newSupplement(state)},
	}
	switch src := s.sources[state.name]; {
	case src == nil:
	case !asked: // another goroutine has resumed it meanwhile
		return src.counted, nil
	case src.told: // the application knows of the loss
		if !src.last.IsZero() {
			fresh.loss = loss[K]{reached: src.last, earlier: src.earlier, event: src.event}
		}
		fresh.warned = src.warned
	case src.chain.lost == nil && src.chain.acknowledged == cell:
		// The cluster is where this process left it. The application may rewind, so any position may come next.
		if !src.last.IsZero() {
			src.loss = loss[K]{}
		}
		if src.chain.open != nil { // another goroutine has added since the flush
			s.seal(src.chain)
		}
		src.reader = fresh.reader
		src.chain.sampler.taken = 0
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
	s.sources[state.name] = fresh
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
		state, err := a.cluster.source(ctx, c.name)
		if err != nil {
			return err
		}
		if state.position.before(want) {
			a.sender.loseSource(c, state.position.cell())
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
