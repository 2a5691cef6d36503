//go:build unix

package console

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"phonond/scripts/harness/proctest"
)

const (
	// refreshInterval is that of the console's assets/live.js.
	refreshInterval = 3 * time.Second
	window          = 200 * time.Millisecond
	population      = 100_000
	refreshes       = 20
)

// measure prints the CPU time of all nodes together: for an open front page on an idle cluster, and for one refresh
// of each page on a full one.
func measure(ctx context.Context, c *proctest.Cluster, console site, warmup time.Duration) error {
	proctest.Sleep(ctx, warmup)
	// Short windows with and without a refresh alternate, so that the nodes' own activity cancels out.
	var with, without, idle time.Duration
	for i := range 2 * refreshes {
		used, took, err := cpuDuring(c, func() (err error) {
			end := time.Now().Add(window)
			if i%2 == 0 {
				_, err = load(console, "/")
			}
			proctest.Sleep(ctx, time.Until(end))
			return err
		})
		if err != nil {
			return err
		}
		if i%2 == 0 {
			with += used
		} else {
			without, idle = without+used, idle+took
		}
		proctest.Sleep(ctx, refreshInterval/2-took)
	}
	closed := float64(without) / float64(idle)
	fmt.Printf("an open front page costs %.2f %% of a CPU\n", 100*float64(with-without)/float64(refreshes*refreshInterval))

	if err := populate(console.Node); err != nil {
		return err
	}
	proctest.Sleep(ctx, 30*time.Second) // for the snapshots and garbage collections that follow
	for _, path := range []string{
		"/", "/locks", "/locks?by=wanted", "/locks?from=450", "/locks?match=job:5", "/locks?match=nothing",
		"/lock?key=uploads", "/sessions", "/holder?name=worker-5", "/references", "/resource?name=views:5", "/hour",
	} {
		size, separator := 0, "?"
		if strings.Contains(path, "?") {
			separator = "&"
		}
		used, took, err := cpuDuring(c, func() (err error) {
			for i := 0; i < refreshes && err == nil; i++ {
				size, err = load(console, fmt.Sprint(path, separator, "uncached=", i))
			}
			return err
		})
		if err != nil {
			return err
		}
		used -= time.Duration(closed * float64(took))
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
func load(console site, path string) (size int, err error) {
	page, err := console.request(path, "", "default", password)
	if !strings.Contains(page, "</main>") || strings.Contains(page, "card failure") || strings.Contains(page, `class="unknown"`) {
		return 0, errors.Join(err, fmt.Errorf("%s: %.3000s", path, page))
	}
	return len(page), err
}
