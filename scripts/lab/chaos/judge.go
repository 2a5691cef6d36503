package chaos

import (
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"phonond/scripts/lab/history"
	"phonond/scripts/lab/history/appends"
)

// window is the history of one round. It has its own keys, so it can be judged when the round is
// over, even if operations of unknown outcome are still under way.
type window struct {
	number  int
	start   time.Time
	rec     *history.Recorder
	clients []*history.Client
	// The clients that push elements, and those that wait for them.
	producers []*history.Producer
	consumers []*history.Consumer
	claimants []*history.Claimant // the clients that take locks and permits
	mergers   []*history.Merger
	streamers []*history.StreamClient
	caches    *history.Caches
	cachers   []*history.Cache
	near      *history.Near
	latest    *history.Latest
	appends   *appends.Workload
	leave     chan struct{}     // closed when clients must stop waiting
	healed    time.Duration     // the time since start from which on there are no faults; 0 before that
	split     *history.Recovery // how groups were recovered, nil if they were not

	mu      sync.Mutex
	unheard []string // see [history.CheckOptions]
}

// linkDown notes that clients cannot reach a node.
func (w *window) linkDown(node string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.unheard = append(w.unheard, node)
}

// heal records that there are no faults from now on.
func (w *window) heal() { w.healed = w.now() }

func newWindow(number, clients int, seed uint64) *window {
	w := &window{number: number, start: time.Now(), leave: make(chan struct{})}
	w.rec = history.NewRecorder(w.now)
	rng, name := rand.New(rand.NewPCG(seed, uint64(number))), fmt.Sprintf("w%d", number)
	work := history.NewWorkload(rng, history.Options{Name: name, MaxTTL: maxLockTTL, Spin: maxSpin})
	for i := range clients {
		w.clients = append(w.clients, work.Client(i))
	}
	for i := range queueClients / clientsOfQueue {
		q := history.NewQueues(rng, fmt.Sprint(name, ":queue:", i))
		for n := range clientsOfQueue {
			number := firstOfQueues + 2*(i*clientsOfQueue+n)
			w.producers, w.consumers = append(w.producers, q.Producer(number)), append(w.consumers, q.Consumer(number+1))
		}
	}
	claims := history.NewClaims(rng, name+"-claims")
	for i := range claimants {
		w.claimants = append(w.claimants, claims.Claimant(firstOfClaimants+i))
	}
	merges := history.NewMerges(rng, name+"-merges")
	for i := range mergers {
		w.mergers = append(w.mergers, merges.Merger(firstOfMergers+i))
	}
	w.streamers = history.NewStreams(rng, name+":stream").Clients(firstOfStreamers)
	w.caches = history.NewCaches(name+":cached", w.now)
	for range cachers {
		w.cachers = append(w.cachers, w.caches.Cache())
	}
	w.near, w.latest = history.NewNear(name+":near", w.now, maxStaleness), history.NewLatest(latestKeys+name, w.now)
	return w
}

func (w *window) now() time.Duration { return time.Since(w.start) }

// readBatch is how many keys are read together at the end.
const readBatch = 64

// finish reads every key through every node, and counts the local reads.
func (w *window) finish(r *rig) error {
	reads := history.FinalReads(w.rec.Ops())
	for i, k := range r.keepers {
		conn, err := k.node.Dial()
		if err != nil {
			return err
		}
		defer conn.Close()
		for at := 0; at < len(reads); at += readBatch {
			batch := reads[at:min(at+readBatch, len(reads))]
			if _, err := w.rec.Pipeline(len(w.clients)+i, k.node.ID, batch, conn.Pipe); err != nil {
				return err
			}
		}
		if err := w.appends.ReadAll(k.node.ID); err != nil {
			return err
		}
	}
	local, err := r.keepers[0].node.LocalReads()
	if err == nil {
		r.serializable.sample(local)
	}
	return err
}

// judges judges the windows one after the other, while the next round runs.
type judges struct{ busy sync.WaitGroup }

const (
	// clockSlack is the allowed difference between clocks. All nodes use the clock of this machine,
	// but count in milliseconds.
	clockSlack = 5 * time.Millisecond
	// maxLockTTL is the longest time to live of a lock. expiryGrace is how late it may expire on a
	// machine as busy as this one. Their sum is less than calmAfter.
	maxLockTTL  = time.Second
	expiryGrace = 2 * time.Second
)

// maxSpin is the largest number of iterations of a slow script, which take about 10 ms.
const maxSpin = 60_000

// wakeWithin is how long it may take without faults until a waiting client gets an element that is
// available, and until a disconnected client gets none any more. It is less than calmAfter.
const wakeWithin = 3 * time.Second

// checkOptions returns how strictly a window is judged. After the end of the faults every operation
// must be answered, also the final reads.
func (w *window) checkOptions() history.CheckOptions {
	return history.CheckOptions{Slack: clockSlack, Healed: w.healed, Grace: expiryGrace, Well: w.healed, Notice: wakeWithin, Unheard: w.unheard, Workers: 1}
}

// judge judges a finished window.
func (j *judges) judge(r *rig, w *window) {
	j.busy.Wait()
	j.busy.Go(func() {
		r.checkAppends(w)
		ops, o := w.rec.Ops(), w.checkOptions()
		if w.split != nil {
			ops, o.Recovered = w.split.Explainable(ops), []time.Duration{w.split.Cut}
		} else { // clients in a region that is cut off hear only of the changes there
			for _, old := range slices.Concat(w.caches.Old(), w.near.Wrong(), w.latest.Wrong()) {
				r.faults.add("round %d: %s", w.number, old)
			}
		}
		report := history.Check(ops, o)
		r.measure.judged(&report)
		if err := report.Err(); err != nil {
			file := filepath.Join(r.dir, fmt.Sprintf("history-%d.txt", w.number))
			text := fmt.Sprintf("%s\n%v\n", &report, err)
			if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
				r.faults.add("%v", err)
			}
			r.faults.add("the history of round %d, in %s: %.2000v", w.number, file, err)
		}
	})
}
