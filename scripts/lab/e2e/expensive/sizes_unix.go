//go:build unix

package expensive

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"regexp"
	"slices"
	"time"

	"phonond/redisproto/resp"
	"phonond/scripts/harness/proctest"
)

// The sizes of the values that [Sizes] compares.
var scales = [2]scale{{size: 500, width: 5_000}, {size: 100_000, width: 1_000_000}}

const (
	// A command on a large value may take maxRatio times the CPU time of redis-server, or any time below negligible.
	// One that takes about as long on a small value is exempt, such as BLPOP, which needs a log entry of its own.
	maxRatio   = 10
	negligible = 40 * time.Microsecond

	// A round is one pipeline that takes about roundTime, and has at most maxRepetitions calls.
	roundTime      = 10 * time.Millisecond
	maxRepetitions = 200
)

// server is a node or a redis-server with fixtures.
type server struct {
	addr     string
	pid      int
	fixtures store
}

// timing is the CPU time of one call: on the small and on the large value, each in phonond and in redis-server. Those
// of redis-server are 0 for a command that it lacks.
type timing struct {
	input
	ours, theirs [len(scales)]time.Duration
}

func (t timing) ratio() float64 { return float64(t.ours[1]) / float64(t.theirs[1]) }

// Sizes runs the subcommand "sizes". It prints the commands by their CPU time on a large value, and fails if one is
// much slower there than in redis-server.
func Sizes(ctx context.Context, args []string) error {
	fs := flag.NewFlagSet("sizes", flag.ContinueOnError)
	only := fs.String("only", "", "time only the commands that match a `regexp`, such as ^lrem$")
	program := fs.String("program", "", "`phonond` binary to measure; default: build this checkout")
	rounds := fs.Int("rounds", 7, "number of measurements, whose median counts")
	if err := fs.Parse(args); err != nil {
		return err
	}
	selected, err := regexp.Compile(*only)
	if err != nil {
		return err
	}
	inputs, err := steepestInputs(selected)
	if err != nil {
		return err
	}

	timings := make([]timing, len(inputs))
	for size := range scales {
		options := proctest.Options{Program: *program, Regions: []proctest.Region{{Name: region, Nodes: 1}}}
		err := proctest.With(ctx, options, func(c *proctest.Cluster) error {
			ours, theirs, stop, err := startServers(ctx, c, scales[size])
			if err != nil {
				return err
			}
			defer stop()
			for i, in := range inputs {
				t := &timings[i]
				t.input = in
				if t.ours[size], t.theirs[size], err = compare(ours, theirs, in, *rounds); err != nil || ctx.Err() != nil {
					return fmt.Errorf("%v: %w", in, errors.Join(err, ctx.Err()))
				}
			}
			return nil
		})
		if err != nil {
			return err
		}
	}
	return report(timings)
}

// steepestInputs returns the input of each command whose time grows most with its value.
func steepestInputs(selected *regexp.Regexp) (inputs []input, _ error) {
	m, err := newModels(smallScale, fullScale)
	if err != nil {
		return nil, err
	}
	for _, c := range commandsOnKeys() {
		if !selected.MatchString(c.name) {
			continue
		}
		// The factor keeps noise from choosing among inputs that do not grow.
		in, ok, err := m.steepest(c, func(small, large input) int64 { return int64(large.took - 8*small.took) })
		if err != nil {
			return nil, err
		}
		if ok {
			inputs = append(inputs, in)
		}
	}
	return inputs, nil
}

// startServers starts a redis-server beside a cluster's node, and gives both their fixtures.
func startServers(ctx context.Context, c *proctest.Cluster, size scale) (ours, theirs *server, stop func() error, _ error) {
	node := c.Nodes()[0]
	if err := node.AwaitLatestFeatures(ctx); err != nil {
		return nil, nil, nil, err
	}
	redis, err := proctest.StartRedis(ctx, c.Dir())
	if err != nil {
		return nil, nil, nil, err
	}
	ours, theirs = newServer(node.RESP, node.Pid(), size), newServer(redis.Addr, redis.Pid(), size)
	theirs.fixtures.buildValues()
	if err := errors.Join(ours.fixtures.build(), theirs.fixtures.err); err != nil {
		return nil, nil, nil, errors.Join(err, redis.Kill())
	}
	return ours, theirs, redis.Kill, nil
}

func newServer(addr string, pid int, size scale) *server {
	pipe := func(commands [][]string) ([]resp.Value, error) {
		conn, err := proctest.Dial(addr)
		if err != nil {
			return nil, err
		}
		defer conn.Close()
		return conn.Pipe(commands)
	}
	return &server{addr: addr, pid: pid, fixtures: store{scale: size, pipe: pipe, openSession: openSession}}
}

// compare returns the median CPU time of an input on both servers, in interleaved rounds.
func compare(ours, theirs *server, in input, rounds int) (_, _ time.Duration, err error) {
	servers := []*server{ours}
	if theirs.fixtures.knows(in) {
		servers = append(servers, theirs)
	}
	repetitions := min(int(roundTime/(in.took*time.Duration(scales[1].size/fullScale.size)))+1, maxRepetitions)
	var times [2][]time.Duration
	for range rounds {
		for i, s := range servers {
			took, err := s.time(in, repetitions)
			if err != nil {
				return 0, 0, err
			}
			times[i] = append(times[i], took)
		}
	}
	return proctest.Quantile(times[0], 0.5), proctest.Quantile(times[1], 0.5), nil
}

// knows reports whether the store has an input's command.
func (s *store) knows(in input) bool {
	replies, err := s.pipe([][]string{{"COMMAND", "INFO", in.command.name}})
	return err == nil && len(replies[0].Elems) == 1 && len(replies[0].Elems[0].Elems) > 0
}

// time returns the CPU time for each call in a pipeline of an input's repetitions, and restores the fixtures.
func (s *server) time(in input, repetitions int) (time.Duration, error) {
	commands := pipelined([][]string{in.args}, s.fixtures.vars, repetitions)[0]
	conn, err := proctest.Dial(s.addr)
	if err != nil {
		return 0, err
	}
	defer conn.Close()
	_, err1 := conn.Do("PING")
	before, err2 := proctest.CPUTime(s.pid)
	_, err3 := conn.Pipe(commands)
	after, err4 := proctest.CPUTime(s.pid)
	s.fixtures.undo(in)
	return (after - before) / time.Duration(repetitions), errors.Join(err1, err2, err3, err4, s.fixtures.err)
}

func report(timings []timing) error {
	slices.SortFunc(timings, func(a, b timing) int { return cmp.Compare(b.ours[1], a.ours[1]) })
	micros := func(d time.Duration) float64 { return float64(d) / float64(time.Microsecond) }
	var slow []error
	fmt.Println("| CPU µs of a call | small | large | redis-server, small | large | ratio, large |\n|---|--:|--:|--:|--:|--:|")
	for _, t := range timings {
		fmt.Printf("| `%.60s` | %.1f | %.1f |", t.input, micros(t.ours[0]), micros(t.ours[1]))
		if t.theirs[1] == 0 {
			fmt.Println(" | | |")
			continue
		}
		fmt.Printf(" %.1f | %.1f | %.1f |\n", micros(t.theirs[0]), micros(t.theirs[1]), t.ratio())
		if t.ours[1] >= negligible && t.ratio() > maxRatio && t.ours[1] > 2*t.ours[0] {
			slow = append(slow, fmt.Errorf("%v takes %.0f times the CPU time of redis-server", t.input, t.ratio()))
		}
	}
	return errors.Join(slow...)
}
