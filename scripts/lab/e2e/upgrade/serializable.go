package upgrade

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"phonond/redisproto/resp"
	"phonond/scripts/harness/proctest"
	"phonond/scripts/lab/history/appendworkload"
)

const (
	scenarioInterval = 30 * time.Millisecond
	// maxStaleness is the default max_staleness plus a margin.
	maxStaleness = 6 * time.Second
	// steadyRequests is the minimum number of requests answered before and after each disruption.
	steadyRequests = 600
	// localWithin is how soon every region must serve reads locally, after enabling that or upgrading.
	localWithin = 15 * time.Second
)

// serializable checks that reads are strictly serializable, including reads of everywhere keys.
//
// Replicas can only be compared while idle, so each disruption has its own workload and history.
type serializable struct {
	cluster *proctest.Cluster
	old     string // path of the old release's binary
	witness string // the witness region, which does not report its local reads
	began   time.Time

	histories int
	total     appendworkload.Report // totals over the histories recorded while some node ran the old release
}

func (s *serializable) now() time.Duration { return time.Since(s.began) }

// place enables local reads in every region for the workload's keys, and waits until they work.
func (s *serializable) place(ctx context.Context) error {
	if _, err := s.cluster.Nodes()[0].Call("PHONON.PLACE", "PREFIX", appendworkload.Everywhere, "everywhere"); err != nil {
		return err
	}
	return s.awaitLocalReads(ctx)
}

// awaitLocalReads waits until a replica in each region has answered a read.
func (s *serializable) awaitLocalReads(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, localWithin)
	defer cancel()
	nodes, began := s.cluster.Nodes(), time.Now()
	before, err := nodes[0].LocalReads()
	if err != nil {
		return err
	}
	err = proctest.Until(ctx, func() error {
		for _, n := range nodes {
			if _, err := n.Call("GET", appendworkload.Everywhere+"probe"); err != nil {
				return err
			}
		}
		after, err := nodes[0].LocalReads()
		for _, n := range nodes {
			if err == nil && n.Region != s.witness && after[n.Region] <= before[n.Region] {
				err = fmt.Errorf("region %s answers no read of an everywhere key locally within %v", n.Region, localWithin)
			}
		}
		return err
	})
	if err == nil {
		fmt.Printf("%d nodes: every region answers reads locally after %v\n", len(nodes), time.Since(began).Round(time.Millisecond))
	}
	return err
}

// countingConn counts the requests that get a reply other than an error.
type countingConn struct {
	*proctest.Conn
	answered *atomic.Int64
}

func (c countingConn) Pipe(commands [][]string) ([]resp.Value, error) {
	replies, err := c.Conn.Pipe(commands)
	if err == nil && !replies[len(replies)-1].IsError() {
		c.answered.Add(1)
	}
	return replies, err
}

// during runs the list-append workload through all nodes before, during and after f, and checks its history.
func (s *serializable) during(ctx context.Context, f func() error) error {
	var ids []string
	wasOld := map[string]bool{}
	for _, n := range s.cluster.Nodes() {
		ids = append(ids, n.ID)
		wasOld[n.ID] = n.Program == s.old
	}
	s.histories++
	var answered atomic.Int64
	w := appendworkload.New(appendworkload.Options{
		Name:      fmt.Sprint("u", s.histories),
		Seed:      rand.Uint64(),
		Now:       s.now,
		Nodes:     ids,
		Interval:  scenarioInterval,
		Staleness: maxStaleness,
		Dial: func(node string) (appendworkload.Conn, error) {
			conn, err := s.cluster.Node(node).Dial()
			return countingConn{Conn: conn, answered: &answered}, err
		},
	})
	progress := func() error {
		enough := answered.Load() + steadyRequests
		return proctest.Until(ctx, func() error {
			if answered.Load() < enough {
				return errors.New("the list-append workload makes no progress")
			}
			return nil
		})
	}

	working, stop := context.WithCancel(ctx)
	var running sync.WaitGroup
	running.Go(func() { w.Run(working) })
	err := progress()
	if err == nil {
		err = f()
	}
	if err == nil {
		err = progress()
	}
	stop()
	running.Wait()
	for _, id := range ids {
		if err == nil {
			err = w.ReadAll(id)
		}
	}
	if err != nil {
		return err
	}

	report := w.Check(appendworkload.CheckOptions{})
	if len(report.Violations) > 0 {
		return fmt.Errorf("history is not strictly serializable (nodes that started on the old release: %v):\n%s",
			wasOld, strings.Join(report.Violations, "\n"))
	}
	if anyOld := slices.Contains(slices.Collect(maps.Values(wasOld)), true); anyOld {
		s.total.Writes += report.Writes
		s.total.EverywhereReads += report.EverywhereReads
	}
	return nil
}

// summarize prints what was checked in the mixed cluster, and returns an error if that is nothing.
func (s *serializable) summarize() error {
	if s.total.Writes == 0 || s.total.EverywhereReads == 0 {
		return fmt.Errorf("in the mixed-version cluster, the check for strict serializability saw %d writes and %d reads of the prefix",
			s.total.Writes, s.total.EverywhereReads)
	}
	fmt.Printf("%d nodes: %d histories are strictly serializable; in the mixed-version cluster: %d writes, %d reads of the prefix\n",
		len(s.cluster.Nodes()), s.histories, s.total.Writes, s.total.EverywhereReads)
	return nil
}
