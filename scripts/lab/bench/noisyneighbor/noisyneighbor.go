//go:build unix

// Package noisyneighbor measures the latency of small commands while another client runs an expensive one, on
// phonond and on a redis-server with appendfsync always. "make neighbours" runs it.
package noisyneighbor

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"phonond/redisproto/resp"
	"phonond/scripts/harness/proctest"
)

// options holds the command-line flags.
type options struct {
	keys, members, clients int
	least                  time.Duration
	only, program          string
}

// Run runs the subcommand "neighbours" with the given command-line arguments.
func Run(ctx context.Context, args []string) error {
	var o options
	fs := flag.NewFlagSet("neighbours", flag.ContinueOnError)
	fs.IntVar(&o.keys, "keys", 2_000_000, "how many `keys` the servers have")
	fs.IntVar(&o.members, "members", 1_000_000, "how many `elements` a large set, hash or list has")
	fs.IntVar(&o.clients, "clients", 32, "number of `clients` whose latency is measured")
	fs.DurationVar(&o.least, "time", time.Second, "minimum duration of each measurement")
	fs.StringVar(&o.only, "only", "", "run only the workloads whose name contains `text`")
	fs.StringVar(&o.program, "program", "", "the `phonond` to measure, instead of that of this checkout")
	if err := fs.Parse(args); err != nil {
		return err
	}
	threeNodes := proctest.Options{Program: o.program, Regions: []proctest.Region{{Name: "a", Nodes: 3}}}
	return proctest.With(ctx, threeNodes, func(c *proctest.Cluster) error {
		redis, err := proctest.StartRedis(ctx, c.Dir(), "--appendonly", "yes", "--appendfsync", "always")
		if err != nil {
			return err
		}
		defer redis.Kill()
		node := c.Nodes()[0]
		if err := node.TakeLeadership(ctx, "a"); err != nil {
			return err
		}
		return o.compare(ctx, redis.Addr, node.RESP)
	})
}

// compare prints a table of latencies on both servers. A star marks the rows in which phonond's maximum is
// higher.
func (o options) compare(ctx context.Context, redis, phonond string) error {
	for _, addr := range []string{redis, phonond} {
		if err := o.load(ctx, addr); err != nil {
			return err
		}
	}
	fmt.Printf("latency of %d clients while another runs the workload, %d keys\n\n", o.clients, o.keys)
	fmt.Println("| ms, beside | redis-server p99 | longest | phonond p99 | longest | work |\n|---|--:|--:|--:|--:|--:|")
	for _, w := range workloads {
		if !strings.Contains(w.name, o.only) {
			continue
		}
		var found [2]waits
		for i, addr := range []string{redis, phonond} {
			if i == 0 && w.phonondOnly {
				continue
			}
			var err error
			found[i], err = o.measure(ctx, addr, w)
			if err != nil {
				return fmt.Errorf("%s: %w", w.name, err)
			}
		}
		mark := ""
		if found[1].longest > found[0].longest && !w.phonondOnly {
			mark = " *"
		}
		fmt.Printf("| %s | %s | %s | %s | %s%s | %s |\n",
			w.name, millis(found[0].p99), millis(found[0].longest), millis(found[1].p99), millis(found[1].longest),
			mark, millis(found[1].work))
	}
	return nil
}

func millis(d time.Duration) string {
	if d == 0 {
		return "-"
	}
	return fmt.Sprintf("%.1f", d.Seconds()*1000)
}

// load stores the keys that the workloads use.
func (o options) load(ctx context.Context, addr string) error {
	w, err := newWorker(ctx, addr, o)
	if err != nil {
		return err
	}
	defer w.Close()
	if err := w.Bulk(o.keys, func(i int) []string {
		return []string{"SET", "key:" + strconv.Itoa(i), "value"}
	}); err != nil {
		return err
	}
	for _, fill := range [][]string{{"SADD", "{big}set"}, {"SADD", "{big}other"}, {"HSET", "{big}hash"}, {"RPUSH", "{big}list"}} {
		if err := w.fill(fill...); err != nil {
			return err
		}
	}
	return nil
}

// waits holds the small commands' latencies, and the duration of the expensive workload.
type waits struct{ p99, longest, work time.Duration }

// measure runs a workload while the other clients alternate SET and GET.
func (o options) measure(ctx context.Context, addr string, w work) (found waits, err error) {
	worker, err := newWorker(ctx, addr, o)
	if err != nil {
		return found, err
	}
	defer worker.Close()
	if w.prepare != nil {
		if err := w.prepare(worker); err != nil {
			return found, err
		}
	}
	var worked time.Duration
	took, err := proctest.MeasureDuring([]string{addr}, o.clients, func(client, i int) []string {
		key := "client:" + strconv.Itoa(client)
		return [][]string{{"SET", key, strconv.Itoa(i / 2)}, {"GET", key}}[i%2]
	}, func() error {
		began := time.Now()
		err := w.do(worker)
		worked = time.Since(began)
		time.Sleep(o.least - worked)
		return err
	})
	return waits{p99: proctest.Quantile(took, 0.99), longest: proctest.Quantile(took, 1), work: worked}, err
}

// worker is the client that runs the expensive workload.
type worker struct {
	*proctest.Conn
	ctx  context.Context
	addr string
	o    options
}

func newWorker(ctx context.Context, addr string, o options) (*worker, error) {
	c, err := proctest.Dial(addr)
	return &worker{Conn: c, ctx: ctx, addr: addr, o: o}, err
}

// run sends a command, and waits for its reply without a timeout.
func (w *worker) run(args ...string) error {
	if err := w.Send(args...); err != nil {
		return err
	}
	return failure(w.Wait(w.ctx))
}

func failure(v resp.Value, err error) error {
	if err == nil && v.IsError() {
		err = errors.New(v.Str)
	}
	return err
}

// batch is how many commands or elements are sent together.
const batch = 1000

// fill adds elements to a value with a command such as SADD KEY.
func (w *worker) fill(command ...string) error {
	return w.Bulk(w.o.members/batch, func(i int) []string {
		args := slices.Clone(command)
		for n := range batch {
			args = append(args, "element:"+strconv.Itoa(i*batch+n))
		}
		return args
	})
}
