//go:build unix

// Package backup measures the cost of a backup: its duration compared with BGSAVE on a redis-server with the
// same keys, its memory, and its effect on other clients' throughput and latency. It also measures a node
// joining and a restore, and checks the restored key count. "make backups" runs it.
package backup

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"phonond/scripts/harness/proctest"
)

// options holds the command-line flags.
type options struct {
	keys, value, clients, rounds int
	each                         time.Duration
}

// Run runs the subcommand "backups" with the given command-line arguments.
func Run(ctx context.Context, args []string) error {
	var o options
	fs := flag.NewFlagSet("backups", flag.ContinueOnError)
	fs.IntVar(&o.keys, "keys", 1_000_000, "number of `keys`")
	fs.IntVar(&o.value, "value", 16, "`bytes` of a value")
	fs.IntVar(&o.clients, "clients", 16, "number of concurrently writing `clients`")
	fs.IntVar(&o.rounds, "rounds", 3, "number of `rounds`, of which the median is reported")
	fs.DurationVar(&o.each, "time", 10*time.Second, "how long the clients write without a backup")
	if err := fs.Parse(args); err != nil {
		return err
	}
	one := proctest.Options{
		Regions: []proctest.Region{{Name: "a", Nodes: 3}},
		Host: func(node, _ string) (h proctest.Host, err error) {
			if node == newcomer { // exclude the joining node, which would have its own CPUs in production
				h.Enter = []string{"nice", "-n", "19"}
			}
			return h, nil
		},
	}
	return proctest.With(ctx, one, func(from *proctest.Cluster) error {
		return proctest.With(ctx, proctest.Options{Regions: []proctest.Region{{Name: "b", Nodes: 1}}}, func(to *proctest.Cluster) error {
			return measure(ctx, o, from, to)
		})
	})
}

// run is the state that the measurements share.
type run struct {
	options
	from      *proctest.Cluster
	first     []string // addresses of the original nodes, to which the clients connect
	redis     *proctest.Redis
	phononctl string
	file      string
	summary   []string // rows of the table that is printed at the end
}

func measure(ctx context.Context, o options, from, to *proctest.Cluster) (err error) {
	dir := from.Dir()
	r := run{options: o, from: from, first: proctest.Addrs(from.Nodes()), file: filepath.Join(dir, "backup")}
	r.phononctl, err = proctest.BuildPhononctl(ctx, dir)
	if err != nil {
		return err
	}
	r.redis, err = proctest.StartRedis(ctx, dir)
	if err != nil {
		return err
	}
	defer r.redis.Kill()
	for _, addr := range []string{r.redis.Addr, from.Nodes()[0].RESP} {
		if err := r.load(addr); err != nil {
			return err
		}
	}
	fmt.Printf("%d keys with values of %d bytes\n\n", o.keys, o.value)
	var saves, backups []time.Duration
	var growth int64
	for range o.rounds {
		took, err := r.bgsave(ctx)
		if err != nil {
			return err
		}
		saves = append(saves, took)
		u, err := r.backup(ctx)
		if err != nil {
			return err
		}
		backups = append(backups, u.took)
		growth = max(growth, u.nodes)
		fmt.Printf("BGSAVE %v; backup %v, phononctl peaked at %d MiB, the nodes grew by at most %d MiB\n",
			took.Round(time.Millisecond), u.took.Round(time.Millisecond), u.phononctl>>20, u.nodes>>20)
	}
	save := proctest.Quantile(saves, 0.5)
	backup := proctest.Quantile(backups, 0.5)
	fmt.Printf("median: BGSAVE %v, backup %v: %.2f times as long\n\n",
		save.Round(time.Millisecond), backup.Round(time.Millisecond), backup.Seconds()/save.Seconds())
	r.report("backup", "%.1f s", backup.Seconds())
	r.report("`BGSAVE` in redis-server", "%.1f s", save.Seconds())
	r.report("the nodes' memory grows by at most", "%d MiB", growth>>20)
	if err := r.measureInterference(ctx); err != nil {
		return err
	}
	if err := r.measureJoin(ctx); err != nil {
		return err
	}
	if err := r.measureRestores(ctx, to); err != nil {
		return err
	}
	fmt.Printf("\n| %d keys with values of %d bytes | measured |\n|---|--:|\n", o.keys, o.value)
	fmt.Println(strings.Join(r.summary, "\n"))
	return nil
}

// report adds a row to the summary.
func (r *run) report(label, format string, value any) {
	r.summary = append(r.summary, fmt.Sprintf("| %s | %s |", label, fmt.Sprintf(format, value)))
}

// load stores the keys, a thousand at a time.
func (r *run) load(addr string) error {
	c, err := proctest.Dial(addr)
	if err != nil {
		return err
	}
	defer c.Close()
	value := strings.Repeat("v", r.value)
	return c.Bulk(r.keys, func(i int) []string { return []string{"SET", fmt.Sprintf("key:%012d", i), value} })
}

// bgsave returns how long the redis-server takes to save its keys.
func (r *run) bgsave(ctx context.Context) (time.Duration, error) {
	began := time.Now()
	if _, err := proctest.Call(r.redis.Addr, "BGSAVE"); err != nil {
		return 0, err
	}
	err := proctest.Until(ctx, func() error {
		info, err := proctest.Call(r.redis.Addr, "INFO", "persistence")
		if err == nil && strings.Contains(info.Str, "rdb_bgsave_in_progress:1") {
			err = errors.New("BGSAVE has not finished")
		}
		return err
	})
	return time.Since(began), err
}

// usage is what a backup costs.
type usage struct {
	took             time.Duration
	phononctl, nodes int64 // memory in bytes: phononctl's peak, and the largest growth of any node
}

func (r *run) backup(ctx context.Context) (u usage, err error) {
	before, err := r.from.Memory()
	if err != nil {
		return u, err
	}
	cmd := exec.CommandContext(ctx, r.phononctl, "--addr", r.from.Nodes()[0].RESP, "backup", r.file)
	began := time.Now()
	out, done := []byte(nil), make(chan struct{})
	go func() {
		defer close(done)
		out, err = cmd.CombinedOutput()
		u.took = time.Since(began)
	}()
	tick := time.NewTicker(100 * time.Millisecond)
	defer tick.Stop()
	for running := true; running; {
		select {
		case <-done:
			running = false
		case <-tick.C:
		}
		now, err := r.from.Memory()
		if err != nil {
			return u, err
		}
		for id, m := range now {
			u.nodes = max(u.nodes, m.Resident-before[id].Resident)
		}
	}
	if err != nil {
		return u, fmt.Errorf("%w\n%s", err, out)
	}
	u.phononctl = cmd.ProcessState.SysUsage().(*syscall.Rusage).Maxrss << 10
	return u, nil
}

// measureInterference compares write throughput with and without concurrent backups, in alternating rounds.
func (r *run) measureInterference(ctx context.Context) error {
	var alone, busy []float64
	var pause time.Duration
	for range r.rounds {
		rate, longest, err := r.write(func() error {
			time.Sleep(r.each)
			return nil
		})
		if err != nil {
			return err
		}
		alone = append(alone, rate)
		fmt.Printf("%.0f writes/s, longest pause %v; ", rate, longest.Round(time.Millisecond))
		rate, longest, err = r.write(func() error {
			for began := time.Now(); time.Since(began) < r.each; {
				if _, err := r.backup(ctx); err != nil {
					return err
				}
			}
			return nil
		})
		if err != nil {
			return err
		}
		busy = append(busy, rate)
		pause = max(pause, longest)
		fmt.Printf("during backups %.0f writes/s, longest pause %v\n", rate, longest.Round(time.Millisecond))
	}
	share := proctest.Quantile(busy, 0.5) / proctest.Quantile(alone, 0.5)
	r.report(fmt.Sprintf("share of their write rate that %d clients keep during backups", r.clients), "%.2f", share)
	fmt.Printf("median: %.2f of the write rate without backups, longest pause %v\n\n",
		share, pause.Round(time.Millisecond))
	return nil
}

// write runs the writing clients until f returns. It returns the writes per second and the highest latency.
func (r *run) write(f func() error) (rate float64, longest time.Duration, err error) {
	began := time.Now()
	value := strings.Repeat("w", r.value)
	took, err := proctest.MeasureDuring(r.first, r.clients, func(client, i int) []string {
		return []string{"SET", fmt.Sprintf("key:%012d", (client*7919+i*104729)%r.keys), value}
	}, f)
	return float64(len(took)) / time.Since(began).Seconds(), proctest.Quantile(took, 1), err
}

// newcomer is the node that joins.
const newcomer = "a-4"

// measureJoin measures write throughput while an additional node joins and copies all keys. It runs once,
// so its figures stay out of the summary.
func (r *run) measureJoin(ctx context.Context) error {
	alone, _, err := r.write(func() error {
		time.Sleep(r.each)
		return nil
	})
	if err != nil {
		return err
	}
	n, err := r.from.Add(newcomer, "a")
	if err != nil {
		return err
	}
	var took time.Duration
	busy, longest, err := r.write(func() error {
		began := time.Now()
		defer func() { took = time.Since(began) }()
		return n.StartAndWait(ctx)
	})
	if err != nil {
		return err
	}
	fmt.Printf("a node joins in %v: %.0f writes/s during the join, %.2f of the rate before, longest pause %v\n\n",
		took.Round(time.Millisecond), busy, busy/alone, longest.Round(time.Millisecond))
	return nil
}

func (r *run) measureRestores(ctx context.Context, to *proctest.Cluster) error {
	if _, err := r.backup(ctx); err != nil {
		return err
	}
	var times []time.Duration
	for range r.rounds {
		took, err := r.restore(ctx, to.Nodes()[0].RESP)
		if err != nil {
			return err
		}
		fmt.Printf("restored in %v: %.0f keys/s\n", took.Round(time.Millisecond), float64(r.keys)/took.Seconds())
		times = append(times, took)
	}
	r.report("restore", "%.1f s", proctest.Quantile(times, 0.5).Seconds())
	return nil
}

// restore empties the cluster at addr, and times a restore into it.
func (r *run) restore(ctx context.Context, addr string) (time.Duration, error) {
	if _, err := proctest.Call(addr, "FLUSHALL"); err != nil {
		return 0, err
	}
	began := time.Now()
	if err := proctest.Run(exec.CommandContext(ctx, r.phononctl, "--addr", addr, "restore", r.file)); err != nil {
		return 0, err
	}
	took := time.Since(began)
	size, err := proctest.Call(addr, "DBSIZE")
	if err != nil {
		return 0, err
	}
	if int(size.Int) != r.keys {
		return 0, fmt.Errorf("%d keys were restored, want %d", size.Int, r.keys)
	}
	return took, nil
}
