package sim

import (
	"fmt"
	"math/rand/v2"
	"sync"
)

const (
	longWatchKeys   = 20
	watchesPerStep  = 8
	maxWatchedSteps = 3
)

// longWatches are transactions that watch a key across several procedures; the generated ones do so for under a second.
// They have keys of their own, half of which nobody writes between two procedures, so that both verdicts of EXEC occur.
// The methods do nothing on nil.
type longWatches struct {
	r   *run
	rng *rand.Rand
	tag string
	// due holds, for each coming step, the functions that send an EXEC and wait for its reply.
	due [maxWatchedSteps][]func()
}

func newLongWatches(r *run, rng *rand.Rand, tag string) *longWatches {
	return &longWatches{r: r, rng: rng, tag: tag}
}

// step is called before each procedure. It ends the transactions that are due, writes some keys, and begins others.
func (w *longWatches) step() {
	if w == nil {
		return
	}
	w.executeDue()
	w.write()
	for range watchesPerStep {
		w.begin(w.key(w.rng.IntN(longWatchKeys)), w.rng.IntN(maxWatchedSteps))
	}
}

// write sets half of the keys, and deletes most of those again, which only a registration can tell EXEC.
func (w *longWatches) write() {
	c, disconnect := w.r.connectChecked(w.rng, w.r.anyNode(w.rng))
	if c == nil {
		return
	}
	defer disconnect()
	var sets, deletions [][]string
	for _, i := range w.rng.Perm(longWatchKeys)[:longWatchKeys/2] {
		sets = append(sets, []string{"SET", w.key(i), fmt.Sprint(w.rng.Uint32())})
		if w.rng.IntN(3) > 0 {
			deletions = append(deletions, []string{"DEL", w.key(i)})
		}
	}
	// The witness would not see a key that one entry creates and deletes.
	if _, _, err := c.Pipeline(sets); err == nil {
		_, _, _ = c.Pipeline(deletions)
	}
}

// finish ends all transactions.
func (w *longWatches) finish() {
	for i := 0; w != nil && i < maxWatchedSteps; i++ {
		w.executeDue()
	}
}

func (w *longWatches) key(i int) string { return fmt.Sprintf("{%s}watched%d", w.tag, i) }

func (w *longWatches) executeDue() {
	var executing sync.WaitGroup
	for _, execute := range w.due[0] {
		executing.Go(execute)
	}
	executing.Wait()
	copy(w.due[:], w.due[1:])
	w.due[maxWatchedSteps-1] = nil
}

// begin starts a transaction that stays open for the next step and skipped more.
func (w *longWatches) begin(key string, skipped int) {
	c, disconnect := w.r.connectChecked(w.rng, w.r.anyNode(w.rng))
	if c == nil {
		return
	}
	execute, done := make(chan struct{}), make(chan struct{})
	write := []string{"SET", fmt.Sprintf("{%s}executed", w.tag), fmt.Sprint(w.rng.Uint32())}
	w.r.nemesis.all.Go(func() {
		defer close(done)
		defer disconnect()
		_, _ = c.Transaction([]string{key}, func() { <-execute }, [][]string{write}) // the witness checks the reply
	})
	w.due[skipped] = append(w.due[skipped], func() {
		close(execute)
		<-done
	})
}
