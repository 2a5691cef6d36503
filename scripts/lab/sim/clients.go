package sim

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"phonond/scripts/harness/clustertest"
	"phonond/scripts/lab/history"
)

// startClients starts the clients of all workloads but the list-append transactions.
func (r *run) startClients(clients *sync.WaitGroup) {
	for i := range r.plan.clients {
		clients.Go(func() { r.client(i) })
	}
	for i, q := range r.queues {
		for n := range producers {
			clients.Go(func() { r.producer(q, producerNumbers+10*i+n) })
		}
		for n := range consumers {
			clients.Go(func() { r.consumer(q, consumerNumbers+10*i+n) })
		}
	}
	for n := range claimants {
		clients.Go(func() { r.claimant(claimantNumbers + n) })
	}
	for n := range mergers {
		clients.Go(func() { r.merger(mergerNumbers + n) })
	}
	if r.caching() {
		clients.Go(func() { r.changer(changerNumber, keeping, r.caches.Change) })
		for n := range cachers {
			clients.Go(func() { r.cacher(cacherNumbers + n) })
		}
	}
	if r.caching() { // a recovered group may lack what clients have read
		clients.Go(func() { r.changer(nearWriter, nearPause, r.near.Change) })
		for n := range nearReaders {
			clients.Go(func() { r.nearReader(nearNumbers + n) })
		}
		clients.Go(func() { r.changer(latestWriter, time.Second, r.latest.Change) })
		for n := range latestReaders {
			clients.Go(func() { r.latestReader(latestNumbers + n) })
		}
	}
	for n, work := range r.streams.Clients(streamNumbers) {
		clients.Go(func() { r.streamClient(streamNumbers+n, work) })
	}
}

// client runs one client. It connects to a random node, works there for a while or until the
// connection breaks, and connects to another one. It never sends a command again.
func (r *run) client(number int) {
	rng, work := random(r.seed, fmt.Sprint("client ", number)), r.work.Client(number)
	for !r.over() {
		name := r.anyNode(rng)
		conn, err := r.dial(name)
		if err != nil {
			time.Sleep(between(rng, 10*time.Millisecond, 500*time.Millisecond))
			continue
		}
		for n := rng.IntN(100); n >= 0 && !r.over(); n-- {
			conn.SetDeadline(time.Now().Add(patience))
			if err := work.Turn(r.recorder, name, conn.TryPipeline); err != nil {
				break
			}
			time.Sleep(between(rng, 0, r.plan.thinking))
		}
		conn.Close()
	}
}

// The clients of queues.
const (
	queues    = 2
	producers = 1 // of each queue
	consumers = 2
	// the numbers of these clients in the history begin here
	producerNumbers, consumerNumbers = 100, 200
	// bringing is the longest pause of a producer between two elements.
	bringing = 800 * time.Millisecond
)

// producer runs a client that pushes elements into queues.
func (r *run) producer(q *history.Queues, number int) {
	work := q.Producer(number)
	r.queueClient(number, func(name string, conn *clustertest.Client, rng *rand.Rand) error {
		conn.SetDeadline(time.Now().Add(patience))
		err := work.Turn(r.recorder, name, conn.TryPipeline)
		time.Sleep(between(rng, 0, bringing))
		return err
	})
}

// consumer runs a client that waits for these elements.
func (r *run) consumer(q *history.Queues, number int) {
	work := q.Consumer(number)
	r.queueClient(number, func(name string, conn *clustertest.Client, _ *rand.Rand) error {
		conn.SetDeadline(time.Time{}) // the command may wait without a limit, and the consumer closes the connection itself
		return work.Turn(r.recorder, name, conn.TryPipeline, conn.HangUp, r.ended)
	})
}

// claimants is the number of clients that take locks and permits of the same keys. Their numbers in
// the history begin at claimantNumbers.
const claimants, claimantNumbers = 4, 300

// claimant runs a client that takes locks and permits.
func (r *run) claimant(number int) {
	work := r.claims.Claimant(number)
	r.queueClient(number, func(name string, conn *clustertest.Client, rng *rand.Rand) error {
		conn.SetDeadline(time.Now().Add(patience))
		err := work.Turn(r.recorder, name, conn.TryPipeline, conn.HangUp, r.ended)
		time.Sleep(between(rng, 0, r.plan.thinking))
		return err
	})
}

// mergers is the number of clients that merge events into shared payloads. Their numbers in the
// history begin at mergerNumbers.
const mergers, mergerNumbers = 3, 350

// merger runs a client that merges events.
func (r *run) merger(number int) {
	work := r.merges.Merger(number)
	r.queueClient(number, func(name string, conn *clustertest.Client, rng *rand.Rand) error {
		conn.SetDeadline(time.Now().Add(patience))
		err := work.Turn(r.recorder, name, conn.TryPipeline, conn.HangUp, r.ended)
		time.Sleep(between(rng, 0, r.plan.thinking))
		return err
	})
}

// streamNumbers is where the numbers of the clients of streams begin in the history.
const streamNumbers = 400

// streamClient runs a client that adds entries to streams, or reads them.
func (r *run) streamClient(number int, work *history.StreamClient) {
	r.queueClient(number, func(name string, conn *clustertest.Client, rng *rand.Rand) error {
		conn.SetDeadline(time.Now().Add(patience))
		err := work.Turn(r.recorder, name, conn.TryPipeline, conn.HangUp, r.ended)
		time.Sleep(between(rng, 0, bringing))
		return err
	})
}

// queueClient runs a client that works at one node after another, as client does.
func (r *run) queueClient(number int, turn func(name string, conn *clustertest.Client, rng *rand.Rand) error) {
	rng := random(r.seed, fmt.Sprint("client ", number))
	for !r.over() {
		name := r.anyNode(rng)
		conn, err := r.dial(name)
		if err != nil {
			time.Sleep(between(rng, 10*time.Millisecond, 500*time.Millisecond))
			continue
		}
		for n := rng.IntN(40); n >= 0 && !r.over() && err == nil; n-- {
			err = turn(name, conn, rng)
		}
		conn.Close()
	}
}

func (r *run) over() bool {
	select {
	case <-r.ended:
		return true
	default:
		return false
	}
}

func (r *run) anyNode(rng *rand.Rand) string {
	names := r.cluster.Names()
	return names[rng.IntN(len(names))]
}

func (r *run) dial(name string) (*clustertest.Client, error) {
	ctx, cancel := context.WithTimeout(context.Background(), 3*time.Second)
	defer cancel()
	return r.cluster.Dial(ctx, name)
}

// lastReads reads every key through every node. The replies have to fit those that clients got
// during the faults.
func (r *run) lastReads() {
	reads := history.FinalReads(r.recorder.Ops())
	for i, name := range r.cluster.Names() {
		conn, err := r.dial(name)
		if err != nil {
			r.watch.violation("node %s accepts no client: %v", name, err)
			continue
		}
		for _, args := range reads {
			if _, err := r.recorder.Do(r.plan.clients+i, name, args, conn.Try); err != nil {
				r.watch.violation("reading through node %s: %v", name, err)
				break
			}
		}
		conn.Close()
	}
}

// lastLock has two clients take one lock. The first does not release it, so the second has to get it when its time
// to live has passed. Nothing else happens to that key that could wake the second one.
func (r *run) lastLock() {
	for i, options := range [][]string{nil, {"WAIT", "8000"}} {
		name := r.cluster.Names()[i]
		conn, err := r.dial(name)
		if err != nil {
			r.watch.violation("node %s accepts no client: %v", name, err)
			return
		}
		args := append([]string{"LOCK.ACQUIRE", "last", fmt.Sprint("client-", i), "300"}, options...)
		if _, err := r.recorder.Do(r.plan.clients+len(r.nodes)+i, name, args, conn.Try); err != nil {
			r.watch.violation("taking a lock through node %s: %v", name, err)
		}
		conn.Close()
	}
}
