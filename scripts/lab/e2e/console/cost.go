//go:build unix

package console

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"

	"phonond/scripts/harness/proctest"
)

const (
	// refreshInterval is that of the console's assets/live.js.
	refreshInterval = 3 * time.Second
	idlePeriod      = time.Minute
	population      = 100_000
	refreshes       = 20
)

// measure prints the CPU time of all nodes together: for an open front page on an idle cluster, and for one refresh
// of each page on a full one.
func measure(ctx context.Context, c *proctest.Cluster, warmup time.Duration) error {
	node := c.Node("east-1")
	proctest.Sleep(ctx, warmup)
	share := func(poll bool) (float64, error) {
		used, took, err := cpuDuring(c, func() error {
			for end := time.Now().Add(idlePeriod); time.Now().Before(end) && proctest.Sleep(ctx, refreshInterval); {
				if !poll {
					continue
				}
				if _, err := load(node, "/"); err != nil {
					return err
				}
			}
			return ctx.Err()
		})
		return float64(used) / float64(took), err
	}
	closed, err := share(false)
	if err != nil {
		return err
	}
	open, err := share(true)
	if err != nil {
		return err
	}
	fmt.Printf("idle, %d nodes together: %.2f %% of a CPU; with the front page open: %.2f %%\n", len(c.Nodes()), 100*closed, 100*open)

	if err := populate(node); err != nil {
		return err
	}
	for _, path := range []string{
		"/", "/locks", "/locks?by=wanted", "/locks?from=950", "/locks?match=job:5", "/locks?match=nothing", "/lock?key=uploads", "/sessions", "/holder?name=worker-5",
		"/references", "/resource?name=views:5", "/hour",
	} {
		size, separator := 0, "?"
		if strings.Contains(path, "?") {
			separator = "&"
		}
		used, _, err := cpuDuring(c, func() (err error) {
			for i := 0; i < refreshes && err == nil; i++ {
				size, err = load(node, fmt.Sprint(path, separator, "uncached=", i))
			}
			return err
		})
		if err != nil {
			return err
		}
		fmt.Printf("%-24s %5.1f ms of CPU, %3d KB\n", path, used.Seconds()*1000/refreshes, size/1000)
	}
	return nil
}

func cpuDuring(c *proctest.Cluster, work func() error) (used, took time.Duration, err error) {
	_, before, err := c.Usage()
	if err != nil {
		return 0, 0, err
	}
	began := time.Now()
	if err := work(); err != nil {
		return 0, 0, err
	}
	_, after, err := c.Usage()
	return after - before, time.Since(began), err
}

// populate opens sessions with one lock and one reference each, and fills a semaphore with the most holders allowed.
func populate(node *proctest.Node) error {
	conn, err := node.Dial()
	if err != nil {
		return err
	}
	defer conn.Close()
	bulk := func(n int, format string) error {
		return conn.Bulk(n, func(i int) []string { return strings.Fields(fmt.Sprintf(format, i)) })
	}
	const openers = 500 // SESSION.OPEN is not pipelined
	err = proctest.Parallel(openers, func(n int) error {
		conn, err := node.Dial()
		if err != nil {
			return err
		}
		defer conn.Close()
		for i := n; i < population && err == nil; i += openers {
			_, err = conn.Must(strings.Fields(fmt.Sprintf("SESSION.OPEN 86400000 ID s%d NAME worker-%[1]d", i))...)
		}
		return err
	})
	if err != nil {
		return err
	}
	return errors.Join(
		bulk(population, "LOCK.ACQUIRE job:%d worker-%[1]d 0 SESSION s%[1]d@east"),
		bulk(population, "REF.ACQUIRE views:%d worker-%[1]d SESSION s%[1]d@east"),
		bulk(10_000, "SEM.ACQUIRE uploads uploader-%d 86400000 LIMIT 10000"))
}

// load returns the size of a page, which must have all its parts.
func load(node *proctest.Node, path string) (size int, err error) {
	r, err := http.NewRequest(http.MethodGet, "http://"+node.HTTP+path, nil)
	if err != nil {
		return 0, err
	}
	r.SetBasicAuth("default", password)
	reply, err := http.DefaultTransport.RoundTrip(r)
	if err != nil {
		return 0, err
	}
	defer reply.Body.Close()
	body, err := io.ReadAll(reply.Body)
	if page := string(body); reply.StatusCode != http.StatusOK || strings.Contains(page, "card failure") || strings.Contains(page, `class="unknown"`) {
		return 0, fmt.Errorf("%s: %s: %.3000s", path, reply.Status, page)
	}
	return len(body), err
}
