package sim

import (
	"context"
	"time"

	"phonond/redisproto/resp"
	"phonond/scripts/harness/clustertest"
	"phonond/scripts/lab/history/appends"
)

// OrderWorkload is the value of [Options.Workload] that runs only the list-append transactions.
const OrderWorkload = "order"

const (
	// The mean time between two scenarios of the list-append workload, alone and beside the other clients.
	appendsAlone, appendsBeside = 300 * time.Millisecond, 600 * time.Millisecond
	// countEvery is how often the nodes are asked how many reads their replicas have answered.
	countEvery = 10 * time.Second
)

func (r *run) newAppends() *appends.Workload {
	interval := appendsBeside
	if r.plan.orderOnly {
		interval = appendsAlone
	}
	return appends.New(appends.Options{
		Name: "sim", Seed: r.seed, Now: r.watch.now, Nodes: r.cluster.Names(), Interval: interval, Staleness: maxStaleness,
		Dial: func(node string) (appends.Conn, error) {
			conn, err := r.dial(node)
			return timedConn{conn}, err
		},
	})
}

// timedConn is a connection whose calls time out.
type timedConn struct{ c *clustertest.Client }

func (t timedConn) Pipe(commands [][]string) ([]resp.Value, error) {
	t.c.SetDeadline(time.Now().Add(patience))
	return t.c.TryPipeline(commands)
}

func (t timedConn) Next() (resp.Value, error) {
	t.c.SetDeadline(time.Now().Add(patience))
	return t.c.Next()
}

func (t timedConn) Close() error {
	t.c.Close()
	return nil
}

// runAppends runs the list-append workload until the clients have to stop.
func (r *run) runAppends() {
	ctx, cancel := context.WithCancel(context.Background())
	go func() {
		<-r.ended
		cancel()
	}()
	r.appends.Run(ctx)
}

// countLocalReads keeps the highest number of reads of everywhere keys that the nodes report as answered by replicas. That is a lower
// bound, because a node that restarts counts from zero.
func (r *run) countLocalReads() {
	rng := random(r.seed, "local reads")
	for !r.over() {
		select {
		case <-r.ended:
		case <-time.After(countEvery):
		}
		regions, _ := r.reply(r.anyNode(rng), "PHONON.REGIONS") // without a reply the count stays
		sum := 0
		for _, region := range regions.Elems {
			sum += int(region.Field("everywhere_reads").Int)
		}
		r.localReads = max(r.localReads, sum)
	}
}
