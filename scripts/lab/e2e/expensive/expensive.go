// Package expensive checks that no client can exhaust a cluster's memory with small commands. "make expensive" runs it
// in full, and package e2e runs a short version.
//
// It lists a node's commands, generates inputs from the syntax of each, and searches for the most expensive one on
// large fixtures of every type. So a new command joins by itself. It then sends that input to three real nodes with
// little memory: alone, pipelined, in a transaction, in a script, and from many clients, also pipelined. A node may
// refuse an input, but all must stay within [peakLimit], keep a bystander's lock and session, and end with equal
// digests.
package expensive

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"phonond/redisproto/resp"
	"phonond/scripts/harness/proctest"
)

const (
	// nodeMiB is the memory of a node. Its max_memory is the default, 360 MiB.
	nodeMiB = 800
	// mappedMiB is the address space at which a node dies. It allows for the holes that a long run leaves in the heap.
	mappedMiB = 1200
	// peakLimit bounds the resident memory of a node, at twice its max_memory.
	peakLimit = 720 << 20
)

// Options configure a run.
type Options struct {
	Reference string         // the path of docs/reference/commands.md
	Only      *regexp.Regexp // if not nil, selects commands by their names
	Short     bool           // see [shortPlan]
	Logf      func(format string, args ...any)
}

// Cluster returns the options of the cluster for [Options.Run].
func Cluster() proctest.Options {
	return proctest.Options{
		Regions: []proctest.Region{{Name: region, Nodes: 3}},
		Host:    proctest.LimitMemory(nodeMiB, mappedMiB),
		Flags:   []string{"--request-timeout=1m"}, // some inputs take seconds, and three nodes may share a core
	}
}

// Main runs the subcommand "expensive".
func Main(ctx context.Context, args []string) (err error) {
	o := Options{
		Reference: "docs/reference/commands.md",
		Logf:      func(format string, args ...any) { fmt.Printf(format+"\n", args...) },
	}
	cluster := Cluster()
	fs := flag.NewFlagSet("expensive", flag.ContinueOnError)
	fs.BoolVar(&o.Short, "short", false, "run the short version")
	fs.StringVar(&cluster.Program, "program", "", "`phonond` binary to test; default: build this checkout")
	fs.Func("only", "test only the commands that match a `regexp`, such as ^hgetall$", func(s string) (err error) {
		o.Only, err = regexp.Compile(s)
		return err
	})
	if err := fs.Parse(args); err != nil {
		return err
	}
	return proctest.With(ctx, cluster, func(c *proctest.Cluster) error { return o.Run(ctx, c) })
}

// run is a run in progress.
type run struct {
	Options
	cluster          *proctest.Cluster
	leader, follower *proctest.Node // as of the start
	fixtures         store
}

// Run runs the test on a new cluster.
func (o Options) Run(ctx context.Context, c *proctest.Cluster) error {
	leader, err := c.Nodes()[0].Leader(ctx, region, nil)
	if err != nil {
		return err
	}
	r := &run{Options: o, cluster: c, leader: leader, follower: c.Others(leader)[0]}
	if err := r.buildFixtures(ctx); err != nil {
		return err
	}
	inputs, err := r.findInputs()
	if err != nil {
		return err
	}

	plan := fullPlan(inputs)
	if o.Short {
		plan = shortPlan(inputs)
	}
	// FLUSHALL and FLUSHDB come last, because they delete the fixtures and the bystander's lock.
	var others, flushes []burst
	for _, b := range plan {
		if strings.HasPrefix(b.command.name, "flush") {
			flushes = append(flushes, b)
		} else {
			others = append(others, b)
		}
	}
	if err := r.sendWithBystander(ctx, others); err != nil {
		return err
	}
	if err := r.sendAll(ctx, flushes); err != nil {
		return err
	}
	if _, err := c.AwaitConvergence(ctx); err != nil {
		return err
	}
	peaks, err := r.checkNodes()
	r.Logf("sent %d bursts; the nodes peaked at %v MiB", len(plan), peaks)
	return err
}

func (r *run) sendWithBystander(ctx context.Context, plan []burst) error {
	b, err := newBystander(r.follower)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(ctx)
	failure := make(chan error)
	go func() {
		err := b.run(ctx)
		cancel()
		failure <- err
	}()
	err = r.sendAll(ctx, plan)
	cancel()
	err = errors.Join(err, <-failure)
	r.Logf("the bystander waited at most %v", b.slowest.Round(time.Millisecond))
	return err
}

func (r *run) buildFixtures(ctx context.Context) error {
	if err := r.leader.AwaitLatestFeatures(ctx); err != nil {
		return err
	}
	r.fixtures = store{
		scale:       fullScale,
		pipe:        func(commands [][]string) ([]resp.Value, error) { return pipeWithRoom(ctx, r.leader, commands) },
		openSession: openSession,
	}
	if err := r.fixtures.build(); err != nil {
		return err
	}
	r.loadScripts()
	return r.fixtures.err
}

// pipeWithRoom pipelines commands, and resends those that get OOM. A node frees deleted keys only after a while.
func pipeWithRoom(ctx context.Context, node *proctest.Node, commands [][]string) ([]resp.Value, error) {
	conn, err := node.Dial()
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	replies, err := conn.Pipe(commands)
	for i := 0; i < len(replies) && err == nil; i++ {
		err = proctest.Within(ctx, proctest.Timeout, func() (err error) {
			if !strings.HasPrefix(replies[i].Str, "OOM") {
				return nil
			}
			if replies[i], err = conn.Do(commands[i]...); err != nil {
				return proctest.Final(err)
			}
			return fmt.Errorf("%.80q: %s", commands[i], replies[i].Str)
		})
	}
	return replies, err
}

// loadScripts loads the script and the function that inputs refer to. They return the largest fixture.
func (r *run) loadScripts() {
	const body = "return redis.call('HGETALL', 'hash')"
	s := &r.fixtures
	s.vars["@script"] = body
	s.vars["@sha1"] = s.do("SCRIPT", "LOAD", body).Str
	s.vars["@code"] = "#!lua name=f\nredis.register_function{function_name='f', flags={'no-writes'}, " +
		"callback=function() " + body + " end}"
	s.do("FUNCTION", "LOAD", "REPLACE", s.vars["@code"])
	s.vars["@functions"] = s.do("FUNCTION", "DUMP").Str
}

// findInputs returns the most expensive inputs of all commands. Those of the state machine's commands are measured in
// this process, and the others on a node.
func (r *run) findInputs() (inputs []input, _ error) {
	began := time.Now()
	commands, err := listCommands(r.fixtures.do("COMMAND", "DOCS"), r.Reference)
	if err != nil {
		return nil, err
	}
	small, err := newModel(smallScale)
	if err != nil {
		return nil, err
	}
	full, err := newModel(fullScale)
	if err != nil {
		return nil, err
	}

	var errs []error
	for _, c := range commands {
		if r.Only != nil && !r.Only.MatchString(c.name) {
			continue
		}
		measure := r.measure
		if c.inModel() {
			measure = small.measure
		}
		found, err := c.mostExpensive(measure)
		errs = append(errs, err)
		for _, in := range found {
			if estimate := in.cost * int64(fullScale.size/smallScale.size); c.inModel() && in.oversized && estimate > maxPlainBytes {
				in.cost = estimate // measuring it might take gigabytes
			} else if c.inModel() {
				in = full.measure(in)
			}
			inputs = append(inputs, in)
		}
		if c.name == "eval" {
			for _, script := range greedyScripts {
				args := []string{c.name, script, "0"}
				inputs = append(inputs, input{command: c, args: args, oversized: true, cost: heavyBytes, writes: true})
			}
		}
	}
	r.Logf("found %d inputs in %v", len(inputs), time.Since(began).Round(time.Millisecond))
	return inputs, errors.Join(append(errs, r.fixtures.err)...)
}

// measure is the [measureFunc] for the node's own commands. It sees only the size of the reply.
func (r *run) measure(in input) input {
	responses, err := exchange(r.leader.RESP, pipelined([][]string{in.args}, r.fixtures.vars, 1))
	if err != nil {
		in.reply = resp.Err(err.Error())
		return in
	}
	in.reply, in.cost = responses[0].reply(), responses[0].bytes
	in.writes = in.command.name == "session.close" || slices.Contains(in.args, "CONN") // both end a session
	r.restore(in)
	return in
}
