package migration

import (
	"cmp"
	"errors"
	"slices"
	"strconv"
	"sync"
	"time"

	"phonond/fsm"
	"phonond/redisproto/command"
)

// A chunk migrates in four steps (ADR 26):
//
//  1. Close: the source stops serving the chunk's slots, so that their keys cannot change.
//  2. Load: the destinations store the keys, hidden from clients.
//  3. Open: the destinations start serving the slots.
//  4. Clear: the source deletes its copies.
//
// Several chunks can be in flight, each in its own goroutine.

// chunk is a range of slots whose keys migrate together. Commands on those keys wait meanwhile.
type chunk struct {
	from, end int
	keys      []outgoingKey
	resumed   bool // an earlier attempt has closed the slots
	err       error
	flight
	*steps
}

// steps orders a chunk after its predecessor. The commands that close, open and clear slots apply to all slots below
// a bound, so a chunk may send one only when all earlier chunks are ready for it too.
type steps struct {
	closed  step
	loaded  step // the slots may be opened
	cleared step
}

// errStopped is returned for a chunk that was given up, because an earlier one failed or the migration must stop.
var errStopped = errors.New("the migration has stopped")

// step is a result that the next chunk waits for. It ends with nil once this chunk and all earlier ones have passed a
// stage, or with an error if one of them never will. Only the first call of end counts.
type step struct {
	once sync.Once
	done chan struct{}
	err  error
}

func (s *step) end(err error) {
	s.once.Do(func() {
		s.err = err
		close(s.done)
	})
}

func (s *step) wait() error {
	<-s.done
	return s.err
}

func newSteps() *steps {
	return &steps{
		closed:  step{done: make(chan struct{})},
		loaded:  step{done: make(chan struct{})},
		cleared: step{done: make(chan struct{})},
	}
}

// endAll ends the steps that are still pending.
func (s *steps) endAll(err error) {
	s.closed.end(err)
	s.loaded.end(err)
	s.cleared.end(err)
}

// finishedChunk stands for the slots below end, which have migrated already.
func finishedChunk(end int) *chunk {
	c := &chunk{end: end, steps: newSteps()}
	c.endAll(nil)
	return c
}

// nextChunk returns the chunk of about size bytes that follows last. The source has already closed the slots below
// closed. A chunk never spans that bound, so either all of its slots are resumed or none.
func (m *migration) nextChunk(last *chunk, size int64, closed int) *chunk {
	c := &chunk{from: last.end, resumed: last.end < closed, steps: newSteps()}
	if !c.resumed {
		closed = fsm.AllSlots
	}
	c.keys, c.end = m.keys.take(c.from, closed, size)
	for _, k := range c.keys {
		c.size += k.size
	}
	return c
}

var errDeposed = errors.New("this node lost leadership of the source group")

// migrateChunk takes a chunk through the steps of ADR 26, alongside other chunks.
func (m *migration) migrateChunk(c *chunk, previous *steps) error {
	defer c.endAll(errStopped)
	if !c.resumed {
		if err := m.checkDestinations(c); err != nil {
			return err
		}
	}
	if previous.closed.wait() != nil || !m.mayContinue(c.resumed) {
		return errStopped
	}

	// Close the slots. The keys are read from the local replica, which must therefore have applied this step. If it has
	// not, another node leads the group.
	began := time.Now()
	token, err := m.probe(m.from.Name(), "move.close", m.attempt(m.from.Name()), strconv.Itoa(c.end))
	if err != nil {
		return err
	}
	if m.progress().Closed < c.end {
		return errDeposed
	}
	leaving, ok := m.keys.complete(c.keys, c.from, c.end)
	if !ok {
		return errStopped
	}
	c.closed.end(nil)

	if err := m.transfer(c, previous, leaving, token.Int); err != nil {
		return err
	}
	c.transit = time.Since(began)

	// The destinations serve the keys. Give them time to replicate that to another region before deleting the copies.
	var all []fsm.KeyName
	receivers := map[string]int64{}
	for name, keys := range leaving {
		all = append(all, keys...)
		receivers[name] = keyBytes
	}
	m.awaitOffsite(receivers)
	began = time.Now()
	if err := m.clear(all, c.end, &previous.cleared); err != nil {
		return err
	}
	// The pacer needs the time that the deletion took apart from its round trips.
	rounds := min(1+len(all)/clearBatch, 2) // all batches but the last are sent together
	travel := time.Duration(rounds) * m.trips.to(m.from.Name())
	c.clearing = max(time.Since(began)-travel, 0)
	c.cleared.end(nil)
	return nil
}

// checkDestinations returns an error if the source must keep serving a chunk's keys, because a group is unavailable,
// has no room for them and the chunks in flight, or could not replicate them to another region.
func (m *migration) checkDestinations(c *chunk) error {
	receivers := map[string]int64{}
	for _, k := range c.keys {
		receivers[k.to] = c.inFlight
	}
	var offsite error
	var checking sync.WaitGroup
	if !m.returning {
		checking.Go(func() { offsite = m.requireOffsite(receivers) })
	}
	capacity := forEach(m.others(), func(name string) error { return m.checkCapacity(name, receivers[name]) })
	checking.Wait()
	return cmp.Or(offsite, capacity)
}

// transfer stores a closed chunk's keys in their destinations, and opens its slots in all other groups. token is the
// highest fencing token that the source has issued for them.
func (m *migration) transfer(c *chunk, previous *steps, leaving map[string][]fsm.KeyName, token int64) error {
	state := m.snapshot()
	loads := map[string]*load{}
	others := m.others()
	for _, name := range others {
		loads[name] = &load{m: m, state: state, to: name}
	}
	if err := forEach(others, func(name string) error { return loads[name].run(leaving[name], token) }); err != nil {
		return err
	}

	split := false // whether any value was sent in parts
	sent := int64(0)
	for _, l := range loads {
		c.delay = max(c.delay, l.delay)
		split = split || l.versions != nil
		sent += l.bytes
	}
	c.excess = max(sent-c.size, 0)

	if err := m.secureLoads(c, leaving); err != nil {
		return err
	}
	if err := previous.loaded.wait(); err != nil {
		return err
	}
	// The next chunk's move.open also opens this chunk's slots, and may normally do so from here on. But if a value was
	// sent in parts, it must wait for this chunk's own move.open, which verifies that the value is intact.
	if !split {
		c.loaded.end(nil)
	}
	open := func(name string) error {
		args := []string{"move.open", m.attempt(name), m.from.Name(), strconv.Itoa(c.end)}
		return m.exec(name, append(args, loads[name].versions...)...)
	}
	if err := forEach(others, open); err != nil {
		return err
	}
	c.loaded.end(nil)
	return nil
}

// clearBatch is how many migrated keys one entry deletes. No other entry is applied meanwhile.
const clearBatch = 4000

// clear deletes migrated keys from the source, in concurrent batches of the form
//
//	move.clear attempt slot database [key ...]
//
// A slot other than 0 records that all slots below it are done. So only the last batch carries slot. It is sent when
// all other batches have succeeded, and the step after too, unless that is nil.
func (m *migration) clear(keys []fsm.KeyName, slot int, after *step) error {
	var byDB [command.Databases][]string
	for _, k := range keys {
		byDB[k.DB] = append(byDB[k.DB], k.Key)
	}
	var calls [][]string
	attempt := m.attempt(m.from.Name())
	for db, keys := range byDB {
		for part := range slices.Chunk(keys, clearBatch) {
			calls = append(calls, append([]string{"move.clear", attempt, "0", strconv.Itoa(db)}, part...))
		}
	}
	last := []string{"move.clear", attempt, "0", "0"}
	if n := len(calls) - 1; n >= 0 {
		last = calls[n]
		calls = calls[:n]
	}

	send := func(args []string) error { return m.exec(m.from.Name(), args...) }
	if _, err := inParallel(calls, maxRequests, send); err != nil {
		return err
	}
	if after != nil && after.wait() != nil {
		return errStopped
	}
	last[2] = strconv.Itoa(slot)
	return send(last)
}
