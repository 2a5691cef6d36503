package chaos

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"phonond/scripts/lab/history"
	"phonond/scripts/lab/history/suite"
)

// window is the history of one round. It has its own keys, so it can be checked when the round ends, even if
// operations with unknown outcomes are still in flight.
type window struct {
	*suite.Suite
	number     int
	start      time.Time
	leave      chan struct{}      // closed when blocked clients must disconnect
	healed     time.Duration      // when the faults ended, relative to start; 0 until then
	recoveries []history.Recovery // the forced recoveries of this round: at most one

	mu        sync.Mutex
	linksDown []string // nodes whose link to clients was down; see [history.CheckOptions]
}

// linkDown records that clients cannot reach node.
func (w *window) linkDown(node string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.linksDown = append(w.linksDown, node)
}

// heal records that the faults have ended.
func (w *window) heal() { w.healed = w.now() }

// appendInterval is the mean time between two scenarios of the list-append workload.
const appendInterval = 100 * time.Millisecond

func (r *harness) newWindow(number int) *window {
	w := &window{number: number, start: time.Now(), leave: make(chan struct{})}
	w.Suite = suite.New(suite.Options{
		Name:           fmt.Sprint("w", number),
		Seed:           r.o.seed + uint64(number),
		Now:            w.now,
		Nodes:          r.nodeIDs(),
		Stop:           w.leave,
		Dial:           func(node string) (suite.Conn, error) { return r.supervisor(node).node.Dial() },
		KV:             history.Options{MaxTTL: maxLockTTL, Spin: maxSpin},
		KVClients:      r.o.clients,
		Producers:      2,
		CacheReaders:   4,
		AppendInterval: appendInterval,
	})
	return w
}

func (w *window) now() time.Duration { return time.Since(w.start) }

// readBatch is the pipeline size of the final reads.
const readBatch = 64

// finish reads every key through every node, and samples the counters of local reads.
func (w *window) finish(r *harness) error {
	if err := w.FinalReads(readBatch); err != nil {
		return err
	}
	local, err := r.supervisors[0].node.LocalReads()
	if err == nil {
		r.stats.sampleLocalReads(local)
	}
	return err
}

const (
	// clockSlack is the tolerated clock difference. All nodes use this machine's clock, but round to
	// milliseconds.
	clockSlack = 5 * time.Millisecond
	// maxLockTTL is the longest TTL of a lock, and expiryGrace how late it may expire on a busy machine. Their
	// sum is less than coolDown.
	maxLockTTL  = time.Second
	expiryGrace = 2 * time.Second
)

// maxSpin is the maximum number of iterations of a slow script, about 10 ms.
const maxSpin = 60_000

// wakeWithin is how long, without faults, a blocked client may take to get an available element, and how long a
// disconnected client may still be served one. It is less than coolDown.
const wakeWithin = 3 * time.Second

// checkOptions returns the tolerances for checking w. After the faults, every operation must be answered,
// including the final reads.
func (w *window) checkOptions() history.CheckOptions {
	return history.CheckOptions{
		Slack:      clockSlack,
		Healed:     w.healed,
		Grace:      expiryGrace,
		Stable:     w.healed,
		WakeWithin: wakeWithin,
		LinkDown:   w.linksDown,
		Workers:    1,
	}
}

// check runs the checkers on the history of a finished round.
func (r *harness) check(w *window) {
	report := w.Check(w.checkOptions(), w.recoveries)
	r.stats.checked(report.Totals)
	if len(report.Violations) == 0 {
		return
	}
	file := filepath.Join(r.dir, fmt.Sprintf("history-%d.txt", w.number))
	for _, v := range report.Violations {
		r.violations.Add("round %d: %.2000s\n(full report in %s)", w.number, v, file)
	}
	text := fmt.Sprintf("%s\n%s\n", &report.History, strings.Join(report.Violations, "\n"))
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		r.violations.Add("%v", err)
	}
}
