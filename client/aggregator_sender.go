package client

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/redis/go-redis/v9"

	"phonond/client/internal/wire"
)

// AGG.ADD is not naturally idempotent, yet it must be sent again after a lost reply. So each batch names the position
// at which the previous one ended, and the cluster applies it only if it is at that position. The reply has the
// cluster's position, which shows which batches have been applied.
//
// The events of a source have the positions that the application gives them. Those of [Aggregator.Add] have none, so
// they belong to the writer: a stand-in for a source, with a random name, whose positions number its batches.

const (
	// Events are combined for this long before they are sent. A process that dies loses a writer's unsent events, whereas
	// those of a source are read again.
	writerLinger = 250 * time.Millisecond
	sourceLinger = time.Second
	// A batch is one AGG.ADD. It ends at any of these limits, so that it does not hold up the cluster's other clients.
	batchRows  = 16384
	batchCells = 100_000
	batchBytes = 1 << 20
	// A batch that has combined denseRatio events into each row may grow to denseRows, the most that the cluster takes.
	// Its keys are likely to recur, so the cluster then has fewer rows to merge in all.
	denseRatio = 2
	denseRows  = 32768
	// maxBatches is how many full batches a sender holds. Then adding waits.
	maxBatches = 8
	// One attempt sends about pipelinedBatches full batches, so that even a busy cluster answers it within the timeout.
	pipelinedBatches = 2
	// writerTime is how long a writer's id is relied on. The cluster forgets a writer after an hour.
	writerTime = 55 * time.Minute
)

// chain is the queue of unacknowledged batches of one source, or of the writer.
type chain[K comparable] struct {
	name           string
	acknowledged   string // the position in the cluster, as far as is known
	acknowledgedAt time.Time
	open           *batch[K]   // the batch that takes new events, or nil
	sealed         []*batch[K] // the batches that are ready to be sent, oldest first
	lost           error       // set once the cluster has refused a source, or reported an unexpected position
	sampler        sampler[K]  // not used by the writer
}

func (c *chain[K]) lose(aggregator, position string) {
	c.lost = fmt.Errorf("%w: %s of %s is at %q, not at %q: another process reads it, or it was reset", ErrSourceLost,
		c.name, aggregator, position, c.acknowledged)
}

// batch holds combined events. A key occurs again if its sum would overflow. A sealed batch's rows never change.
type batch[K comparable] struct {
	rowsEvent[K]
	index    map[K]int // the latest row of each key; nil once the batch is sealed
	merged   int       // the rows of events that were merged into an earlier one
	began    time.Time
	position Position // where the chain is after this batch
	// head and tail are the samples of a source's sealed batch, as AGG.ADD takes them.
	head, tail string
	// doubtfulSince is when it was first sent without a definite reply, in the time of [Client.now].
	doubtfulSince time.Time
	ended         bool // acknowledged or discarded
}

// sender combines the events that are added to an aggregator, and sends them to the cluster exactly once.
type sender[K comparable] struct {
	cluster   *aggregatorCluster
	batchRows int
	denseRows int
	wake      chan struct{}
	stop      context.CancelFunc

	mu          sync.Mutex
	changed     chan struct{} // closed and replaced after each attempt
	writer      *chain[K]
	written     int64       // the number of the writer's batches
	chains      []*chain[K] // those that have batches
	rows, bytes int         // in all batches
	spareIndex  map[K]int   // the emptied index of a full batch, which the next batch reuses
	spareRows   int         // of that batch
	failure     error       // why the last attempt failed
	dropped     error       // reports discarded batches of the writer; the next flush returns it
	closed      bool
	sources     map[string]*source[K] // see aggregator_source.go
	event       rowsEvent[K]          // the one being added; its buffers are reused
}

func newSender[K comparable](cluster *aggregatorCluster) *sender[K] {
	ctx, stop := context.WithCancel(cluster.c.open)
	s := &sender[K]{
		cluster:   cluster,
		batchRows: min(batchRows, batchCells/(1+len(cluster.schema.columns))),
		denseRows: min(denseRows, batchCells/(1+len(cluster.schema.columns))),
		wake:      make(chan struct{}, 1),
		stop:      stop,
		changed:   make(chan struct{}),
		writer:    &chain[K]{},
		sources:   map[string]*source[K]{},
	}
	s.renameWriter()
	context.AfterFunc(ctx, s.abandon)
	go s.run(ctx)
	return s
}

func (s *sender[K]) full() bool {
	return s.rows >= maxBatches*s.batchRows || s.bytes >= maxBatches*batchBytes
}

// fillEvent checks an event, and copies it to the sender's buffer. It is called with the sender's mutex held.
type fillEvent[K comparable] func(*rowsEvent[K]) error

// addUnsourced adds an event to the writer's chain.
func (s *sender[K]) addUnsourced(ctx context.Context, fill fillEvent[K]) error {
	if err := s.lockWithRoom(ctx); err != nil {
		return err
	}
	defer s.mu.Unlock()
	if err := fill(&s.event); err != nil {
		return err
	}
	s.add(s.writer, &s.event, Position{})
	return nil
}

// lockWithRoom locks s.mu once an event may be added.
func (s *sender[K]) lockWithRoom(ctx context.Context) error {
	s.mu.Lock()
	if s.full() && !s.await(ctx, func() bool { return s.closed || !s.full() }) {
		err := fmt.Errorf("%w: %s holds too many unsent events: %w", ErrBackpressure, s.cluster.schema.name, s.reason())
		s.mu.Unlock()
		return endedBy(ctx, withOutcome(ErrNotApplied, s.cluster.explain(ctx, err)))
	}
	if s.closed {
		s.mu.Unlock()
		return ErrClosed
	}
	return nil
}

func (s *sender[K]) reason() error {
	if s.failure != nil {
		return causeError{s.failure}
	}
	return errors.New("the cluster is too slow")
}

// await waits for a condition for up to [Config.Timeout], and reports whether it holds. s.mu must be held.
func (s *sender[K]) await(ctx context.Context, holds func() bool) bool {
	ctx, cancel := context.WithTimeout(ctx, s.cluster.c.timeout)
	defer cancel()
	defer context.AfterFunc(s.cluster.c.open, cancel)()
	signal(s.wake)
	for !holds() && ctx.Err() == nil {
		changed := s.changed
		s.mu.Unlock()
		select {
		case <-changed:
		case <-ctx.Done():
		}
		s.mu.Lock()
	}
	return holds()
}

// add merges an event into a chain's open batch. s.mu must be held.
func (s *sender[K]) add(c *chain[K], e *rowsEvent[K], at Position) {
	if c.open != nil && len(c.open.keys)+len(e.keys) > denseRows {
		s.seal(c)
	}
	if c.open == nil {
		s.open(c)
	}

	b, schema := c.open, s.cluster.schema
	width := len(schema.columns)
	// The size is an upper bound. The whole event counts if it adds a row, or may put longer text into one.
	grown := schema.hasText
	for n, key := range e.keys {
		values := e.values[n*width : (n+1)*width]
		if i, ok := b.index[key]; !ok || !schema.merge(b.values[i*width:], values) {
			b.index[key] = len(b.keys)
			b.keys = append(b.keys, key)
			b.values = append(b.values, values...)
			s.rows++
			grown = true
		} else {
			b.merged++
		}
	}
	if grown {
		b.size += e.size
		s.bytes += e.size
	}

	if c != s.writer {
		b.position = at
		c.sampler.last = *e
		if c.sampler.taken < headSamples || len(c.sampler.head) == 0 { // the cluster checks where each batch begins
			c.sampler.addToHead(schema, at, e)
		}
	}
	limit := s.batchRows
	if b.merged >= (denseRatio-1)*len(b.keys) {
		limit = s.denseRows
	}
	if len(b.keys) >= limit || b.size >= batchBytes {
		s.seal(c)
		signal(s.wake)
	}
}

// open starts a chain's next batch. After a full one, it expects as many rows again. s.mu must be held.
func (s *sender[K]) open(c *chain[K]) {
	if len(c.sealed) == 0 {
		s.chains = append(s.chains, c)
	}
	b := &batch[K]{index: s.spareIndex, began: time.Now()}
	if b.index == nil {
		b.index = map[K]int{}
	} else {
		b.keys = make([]K, 0, s.spareRows)
		b.values = make([]value, 0, s.spareRows*len(s.cluster.schema.columns))
	}
	s.spareIndex = nil
	c.open = b
	signal(s.wake)
}

// seal closes a chain's open batch to further events, so that every attempt sends the same rows. s.mu must be held.
func (s *sender[K]) seal(c *chain[K]) {
	b := c.open
	if c == s.writer {
		s.written++
		b.position = Offset(s.written)
	} else {
		b.head, b.tail = c.sampler.endBatch(s.cluster.schema)
	}
	if len(b.keys) >= s.batchRows {
		clear(b.index)
		s.spareIndex, s.spareRows = b.index, len(b.keys)
	}
	b.index = nil
	c.open = nil
	c.sealed = append(c.sealed, b)
}

// flush is like drain, but also reports the writer's discarded batches, once.
func (s *sender[K]) flush(ctx context.Context) error {
	if err := s.drain(ctx); err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	err := s.dropped
	s.dropped = nil
	return err
}

// drain waits until all current batches are acknowledged or discarded. It gives up after [Config.Timeout] without
// progress.
func (s *sender[K]) drain(ctx context.Context) (err error) {
	defer func() { err = s.cluster.explain(ctx, err) }() // after the mutex is released
	s.mu.Lock()
	defer s.mu.Unlock()
	var awaited []*batch[K]
	for _, c := range s.chains {
		if c.open != nil {
			s.seal(c)
		}
		awaited = append(awaited, c.sealed...)
	}

	ended := func(b *batch[K]) bool { return b.ended }
	before := s.changed
	for len(awaited) > 0 {
		waiting := len(awaited)
		s.await(ctx, func() bool {
			// Waiting is pointless if the cluster refuses the events. But the cause of an old refusal may have been
			// fixed, so only an attempt that has ended during this flush counts. Each attempt replaces s.changed.
			refused := s.changed != before && needsOperator(s.failure)
			return refused || slices.ContainsFunc(awaited, ended)
		})
		awaited = slices.DeleteFunc(awaited, ended)
		if len(awaited) == waiting {
			return endedBy(ctx, fmt.Errorf("%w: events of %s are not durable yet, and will be sent again: %w",
				ErrUnknownOutcome, s.cluster.schema.name, s.reason()))
		}
	}
	return nil
}

// needsOperator reports whether the cluster will go on refusing the events until something is changed.
func needsOperator(err error) bool { return errors.Is(err, ErrConfig) || errors.Is(err, ErrMismatch) }

func (s *sender[K]) refuseEvents() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.closed = true
}

// abandon reports the events that were not sent before the client was closed.
func (s *sender[K]) abandon() {
	s.mu.Lock()
	s.closed = true
	rows := s.rows
	s.mu.Unlock()
	if rows > 0 {
		s.cluster.report(fmt.Errorf("%w before the aggregator %s: %d unsent rows are lost unless they have a source",
			ErrClosed, s.cluster.schema.name, rows))
	}
}

// sending is a batch in an attempt.
type sending[K comparable] struct {
	chain          *chain[K]
	batch          *batch[K]
	name, previous string
	first          bool // it is the oldest of its chain
}

func (s *sender[K]) run(ctx context.Context) {
	for backoff := retryEvery; ctx.Err() == nil; {
		due, next := s.collect()
		if len(due) == 0 {
			select {
			case <-s.wake:
			case <-time.After(next):
			case <-ctx.Done():
			}
			continue
		}

		failure := s.send(ctx, due)
		if failure == nil {
			backoff = retryEvery
			continue
		}
		// Report only the failure at which the backoff reaches its maximum. That happens once per outage, and not at
		// all during a brief failover.
		if backoff < retryMax && 2*backoff >= retryMax {
			s.cluster.report(failure)
		}
		pause(ctx, jitter(backoff))
		backoff = min(2*backoff, retryMax)
	}
}

// collect returns the batches to send, or else when one will be due. After a failure, it takes only the first batch of
// each chain.
func (s *sender[K]) collect() (due []sending[K], next time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.checkWriter()
	next = time.Hour
	room := pipelinedBatches * s.batchRows
	for _, c := range s.chains {
		if len(c.sealed) == 0 {
			if left := s.linger(c) - time.Since(c.open.began); left > 0 && !s.full() {
				next = min(next, left)
				continue
			}
			s.seal(c)
		}

		previous := c.acknowledged
		for i, b := range c.sealed {
			room -= len(b.keys)
			if i > 0 && (s.failure != nil || room < 0) {
				break
			}
			due = append(due, sending[K]{chain: c, batch: b, name: c.name, previous: previous, first: i == 0})
			previous = b.position.cell()
		}
	}
	return due, next
}

func (s *sender[K]) linger(c *chain[K]) time.Duration {
	if c == s.writer {
		return writerLinger
	}
	return sourceLinger
}

// send makes one attempt, and returns why any batch has failed.
func (s *sender[K]) send(ctx context.Context, due []sending[K]) (failure error) {
	commands := make([][]any, len(due))
	for i, d := range due {
		commands[i] = s.command(d)
	}
	began := s.cluster.c.now()
	results := s.cluster.pipeline(ctx, commands)

	s.mu.Lock()
	defer s.mu.Unlock()
	for i, r := range results {
		d := due[i]
		reply, _ := r.value.([]any) // whether the batch was applied, and the chain's position
		if r.err == nil && len(reply) != 2 {
			r.err = fmt.Errorf("%w: %w", ErrUnknownOutcome, wire.ErrBadReply)
		}
		if errors.Is(r.err, ErrUnknownOutcome) && d.batch.doubtfulSince.IsZero() {
			d.batch.doubtfulSince = began
		}
		switch {
		case r.err == nil && !d.batch.ended:
			position, _ := reply[1].(string)
			s.observe(d, position)
		case r.err == nil: // an earlier reply has ended the batch
		case wire.IsSourceLimit(r.err):
			s.refuse(d.chain, sourceLimitError(s.cluster.schema.name, d.name, r.err))
		case errors.Is(r.err, ErrMismatch) && !errors.Is(r.err, errUndeclared):
			s.refuse(d.chain, r.err)
		case needsOperator(r.err):
			failure = r.err
		case isUnavailable(r.err) && !errors.Is(r.err, redis.ErrClosed):
			failure = r.err
		default:
			failure = fmt.Errorf("%w: the cluster refuses the events: %w", ErrConfig, r.err)
		}
	}
	s.failure = failure
	close(s.changed)
	s.changed = make(chan struct{})
	return failure
}

func (s *sender[K]) command(d sending[K]) []any {
	schema := s.cluster.schema
	b := d.batch
	kind := "SOURCE"
	if d.chain == s.writer {
		kind = "WRITER"
	}
	args := make([]any, 0, 10+len(schema.fields)+len(b.keys)+len(b.values))
	args = append(args, "AGG.ADD", schema.name, kind, d.name, d.previous, b.position.cell())
	if d.chain != s.writer {
		args = append(args, "SAMPLES", b.head, b.tail)
	}
	if b.needsTypes(schema) { // the option costs the cluster another pass over the rows
		args = append(args, "TYPES")
	}
	return b.appendCells(append(args, schema.fields...), schema)
}

// observe handles the cluster's position in the reply to a batch. s.mu must be held.
//
// If one of the chain's batches ends at that position, all events up to there are counted, even if another reader of
// the source has sent them. Any other position means that the batch was not applied. For a later batch of a pipeline,
// the reason may be merely that its predecessor failed. For the first, the cluster is not where this process left it:
// it has forgotten the writer, or the source is lost.
func (s *sender[K]) observe(d sending[K], position string) {
	c := d.chain
	i := slices.IndexFunc(c.sealed, func(b *batch[K]) bool { return b.position.cell() == position })
	switch {
	case i >= 0:
		c.acknowledged = position
		c.acknowledgedAt = s.cluster.c.now()
		s.end(c, c.sealed[:i+1])
	case !d.first:
	case c == s.writer:
		s.replaceWriter()
	default:
		c.lose(s.cluster.schema.name, position)
		s.discard(c)
	}
}

// refuse ends a source that skips events, or that the cluster has no room for. Its batches are discarded, or they would
// hold up every flush, and fill the buffer that all sources share. s.mu must be held.
func (s *sender[K]) refuse(c *chain[K], refusal error) {
	if c.lost == nil {
		c.lost = refusal
		go s.cluster.report(c.lost) // the callback may add events
	}
	s.discard(c)
}

func sourceLimitError(aggregator, source string, refusal error) error {
	return fmt.Errorf("%w: the events of the source %s are not counted: %w; run \"phononctl records forget\" for "+
		"finished sources of %s, then call Position, and read on from there", ErrConfig, source, refusal, aggregator)
}

// discard drops all batches of a chain. s.mu must be held.
func (s *sender[K]) discard(c *chain[K]) {
	if c.open != nil {
		s.seal(c)
	}
	s.end(c, c.sealed)
}

// end removes sealed batches from their chain.
func (s *sender[K]) end(c *chain[K], batches []*batch[K]) {
	for _, b := range batches {
		s.rows -= len(b.keys)
		s.bytes -= b.size
		b.ended = true
	}
	c.sealed = slices.DeleteFunc(c.sealed, func(b *batch[K]) bool { return b.ended })
	if len(c.sealed) == 0 && c.open == nil {
		s.chains = slices.DeleteFunc(s.chains, func(other *chain[K]) bool { return other == c })
	}
}

// doubtfulBatches returns the writer's batches that may or may not have been applied.
func (s *sender[K]) doubtfulBatches() []*batch[K] {
	return slices.DeleteFunc(slices.Clone(s.writer.sealed), func(b *batch[K]) bool { return b.doubtfulSince.IsZero() })
}

// checkWriter gives the writer a new name before the cluster may forget the old one. That costs nothing while no batch
// is in doubt, so an idle writer is renamed early.
//
// A batch in doubt must be retried under the old name. If it is the writer's first, the retries must stop in time: a
// forgotten writer looks like a new one, so the cluster would apply that batch again.
func (s *sender[K]) checkWriter() {
	doubtful, now := s.doubtfulBatches(), s.cluster.c.now()
	switch {
	case len(doubtful) == 0 && now.Sub(s.writer.acknowledgedAt) > writerTime/2:
		s.renameWriter()
	case len(doubtful) > 0 && s.writer.acknowledged == "" && now.Sub(doubtful[0].doubtfulSince) > writerTime:
		s.replaceWriter()
	}
}

// replaceWriter continues under a new id after the cluster has forgotten the writer's position.
//
// It discards the batches that may have been applied, since they could count twice under the new id.
func (s *sender[K]) replaceWriter() {
	if doubtful := s.doubtfulBatches(); len(doubtful) > 0 {
		rows := s.rows
		s.end(s.writer, doubtful)
		s.dropped = fmt.Errorf("%w: %d rows of %s may or may not have been added, and are not sent again: "+
			"the cluster has forgotten this process's position",
			ErrUnknownOutcome, rows-s.rows, s.cluster.schema.name)
		go s.cluster.report(s.dropped) // the callback may add events
	}
	s.renameWriter()
}

func (s *sender[K]) renameWriter() {
	s.writer.name = randomID() + randomID()
	s.writer.acknowledged = ""
	s.writer.acknowledgedAt = s.cluster.c.now()
}
