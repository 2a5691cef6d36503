//go:build linux

package main

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"time"

	"phonond/redisproto/resp"
	"phonond/scripts/harness/proctest"
)

// The workloads that compare the cost of a new field in a large collection with that in a small one.
const (
	largeHash       = "large-hset"
	largeAggregator = "large-agg"
	largeSet        = "large-sadd"
	largeSortedSet  = "large-zadd"
)

var largeWorkloads = []string{largeHash, largeAggregator, largeSet, largeSortedSet}

const (
	smallFields = 100_000
	largeFields = 2 * million
	// roundFields is how many fields a round adds. The small collection starts each round empty, and the large one
	// keeps growing. Each has its nominal size halfway.
	roundFields = 2 * smallFields
	largeRounds = 10 // at most, so that the large collection stays near its size
	callFields  = 1000
	fillFields  = 20_000 // per call that is not measured; larger calls are cheaper
)

// collection is a kind of collection, and the command that adds fields to it.
type collection struct {
	create []string // nil if adding creates it
	add    []string // the arguments before the fields
	field  func(name string, number uint32) []string
	added  func(reply resp.Value, fields int) bool
}

func repliesCount(reply resp.Value, fields int) bool { return reply.Int == int64(fields) }

var (
	hashes = collection{
		add:   []string{"HSET", "large"},
		field: func(name string, _ uint32) []string { return []string{name, "1"} },
		added: repliesCount,
	}
	aggregators = collection{
		create: []string{"AGG.DECLARE", "large", "n", "sum"},
		add:    []string{"AGG.ADD", "large", "FIELDS", "1", "n"},
		field:  hashes.field,
		added:  func(reply resp.Value, _ int) bool { return len(reply.Elems) > 0 && reply.Elems[0].Int == 1 },
	}
	sets = collection{
		add:   []string{"SADD", "large"},
		field: func(name string, _ uint32) []string { return []string{name} },
		added: repliesCount,
	}
	sortedSets = collection{
		add:   []string{"ZADD", "large"},
		field: func(name string, number uint32) []string { return []string{strconv.Itoa(int(number >> 1)), name} },
		added: repliesCount,
	}
)

// command returns the command that adds the fields from to to-1. Their names are distinct, and in no order.
func (c collection) command(from, to int) []string {
	args := slices.Clone(c.add)
	for i := from; i < to; i++ {
		number := uint32(i) * 0x9e3779b1 // an odd factor permutes the numbers
		args = append(args, c.field(fmt.Sprintf("field:%010d", number), number)...)
	}
	return args
}

// growing is a collection on a node of its own, so that the garbage collector scans no other.
type growing struct {
	collection
	on    *testCluster
	size  int
	cpu   []float64 // µs per field, by round
	costs []cost    // per field, by round
}

// reset replaces the collection with one of the given size.
func (g *growing) reset(ctx context.Context, size int) error {
	commands := [][]string{{"FLUSHALL"}}
	if g.create != nil {
		commands = append(commands, g.create)
	}
	if err := pipeline(ctx, g.on.leader.RESP, func(i int) []string { return commands[i] }, 0, len(commands)); err != nil {
		return err
	}
	g.size = 0
	return g.grow(ctx, size, fillFields)
}

// grow adds n fields, in calls of perCall.
func (g *growing) grow(ctx context.Context, n, perCall int) error {
	conn, err := g.on.leader.Dial()
	if err != nil {
		return err
	}
	defer conn.Close()
	for end := g.size + n; g.size < end && ctx.Err() == nil; {
		fields := min(perCall, end-g.size)
		reply, err := conn.Must(g.command(g.size, g.size+fields)...)
		if err != nil {
			return err
		}
		if !g.added(reply, fields) {
			return fmt.Errorf("unexpected reply to %s of %d new fields: %v", g.add[0], fields, reply)
		}
		g.size += fields
	}
	return ctx.Err()
}

// round measures the addition of [roundFields] fields.
func (g *growing) round(ctx context.Context) error {
	each, err := g.on.costOf(ctx, func() (int, error) {
		before, err := proctest.CPUTime(g.on.pids()...)
		if err != nil {
			return 0, err
		}
		if err := g.grow(ctx, roundFields, callFields); err != nil {
			return 0, err
		}
		after, err := proctest.CPUTime(g.on.pids()...)
		g.cpu = append(g.cpu, float64(after-before)/float64(time.Microsecond)/roundFields)
		return roundFields, err
	})
	g.costs = append(g.costs, each)
	return err
}

// compare prints the CPU time per new field in a small and in a large collection. A cluster has one node: its
// followers would repeat the same work, and triple the duration.
func (c collection) compare(s *servers, ctx context.Context, o options) error {
	var twice []build
	for _, b := range o.builds() {
		twice = append(twice, b, b)
	}
	clusters, err := startClusters(ctx, o, twice, singleNode, s.dir)
	if err != nil {
		return err
	}
	defer stopClusters(clusters)
	var all []smallAndLarge
	for two := range slices.Chunk(clusters, 2) {
		all = append(all, smallAndLarge{&growing{collection: c, on: two[0]}, &growing{collection: c, on: two[1]}})
	}
	rounds := min(o.rounds, largeRounds)
	fill := func(i int) error {
		if err := all[i].large.reset(ctx, largeFields-rounds*roundFields/2); err != nil {
			return fmt.Errorf("%s: %w", all[i].large.on.name, err)
		}
		return nil
	}
	if err := proctest.Parallel(len(all), fill); err != nil {
		return err
	}
	for range rounds {
		for _, p := range all {
			if err := p.round(ctx); err != nil {
				return fmt.Errorf("%s: %w", p.small.on.name, err)
			}
		}
	}
	c.report(all)
	return nil
}

// smallAndLarge is the two collections of a build.
type smallAndLarge struct{ small, large *growing }

func (p smallAndLarge) round(ctx context.Context) error {
	if err := p.small.reset(ctx, 0); err != nil {
		return err
	}
	if err := p.small.round(ctx); err != nil {
		return err
	}
	return p.large.round(ctx)
}

// ratios compares the CPU time of the large collection with that of the small one. A large heap may be collected in
// fewer than half of the rounds, which only the totals show.
func (p smallAndLarge) ratios() (ofMedians, ofTotals float64) {
	var small, large float64
	for i := range p.small.cpu {
		small += p.small.cpu[i]
		large += p.large.cpu[i]
	}
	return proctest.Quantile(p.large.cpu, 0.5) / proctest.Quantile(p.small.cpu, 0.5), large / small
}

// report prints the results.
func (c collection) report(all []smallAndLarge) {
	name := "`" + c.add[0] + "`"
	fmt.Printf("| %s, CPU µs per field | at 100,000 | at 2 million | ratio of medians | of totals |\n", name)
	fmt.Println("|---|--:|--:|--:|--:|")
	var costs []costRow
	for _, p := range all {
		build := p.small.on.name
		ofMedians, ofTotals := p.ratios()
		fmt.Printf("| %s | %.2f | %.2f | %.2f | %.2f |\n",
			build, proctest.Quantile(p.small.cpu, 0.5), proctest.Quantile(p.large.cpu, 0.5), ofMedians, ofTotals)
		costs = append(costs,
			costRow{build + ", at 100,000", medianOfCosts(p.small.costs)},
			costRow{build + ", at 2 million", medianOfCosts(p.large.costs)})
	}
	fmt.Printf("\n%s\n", costTable(name+" per field", costs, instructionsUncounted()))
}
