//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"phonond/redisproto/resp"
	"phonond/scripts/harness/proctest"
)

// The workloads that measure worst-case latency and memory.
const (
	killing   = "kill"      // longest client stall after kill -9 of the leader
	memory    = "memory"    // memory per small key, lock and session
	snapshots = "snapshots" // the longest SET while snapshots of five million keys are written
)

const (
	small        = "key:%012d" // format of 16-byte key names; the values have 16 bytes too
	million      = 1_000_000
	snapshotKeys = 5_000_000
	// snapshotTime is the measurement's duration, long enough for every node to write a snapshot.
	snapshotTime = 2 * time.Minute
	// snapshotTook is how long to wait for the last snapshot to complete, so that it is counted.
	snapshotTook = 15 * time.Second
)

// memoryItem is a kind of object whose memory cost is measured.
type memoryItem struct {
	name           string
	number         int
	redis, phonond func(i int) []string // the command that creates object i; redis is nil if Redis has no equivalent
}

var memoryItems = []memoryItem{
	{"keys of 16 bytes with values of 16", million, smallKey, smallKey},
	{"locks", million, func(i int) []string { return []string{"SET", lockName(i), ownerName(i), "NX", "PX", anHour} },
		func(i int) []string { return []string{"LOCK.ACQUIRE", lockName(i), ownerName(i), anHour} }},
	{"sessions", million / 10, nil, func(i int) []string { return []string{"SESSION.OPEN", anHour, "NAME", ownerName(i)} }},
}

const anHour = "3600000"

func smallKey(i int) []string { return []string{"SET", fmt.Sprintf(small, i), "0123456789abcdef"} }
func lockName(i int) string   { return fmt.Sprintf("lock:%011d", i) }
func ownerName(i int) string  { return fmt.Sprintf("worker:%09d", i) }

// compareMemory prints the memory per object on the leaders and on the redis-server.
//
// The locks have one holder each, and come from 50 clients, whose addresses are stored once. A holder with a session
// or META would take 32 bytes more, plus those strings, and a session also has an index entry for each grant.
func (s *servers) compareMemory(ctx context.Context, o options) error {
	fmt.Printf("| bytes per object | redis-server |")
	clusters := s.clustersFor(memory)
	for _, t := range clusters {
		fmt.Printf(" %s | ratio |", t.name)
	}
	fmt.Println("\n|---|--:" + strings.Repeat("|--:|--:", len(clusters)) + "|")
	for _, p := range memoryItems {
		row, redis := []string{p.name, ""}, 0.0
		if p.redis != nil {
			var err error
			if redis, err = p.medianBytes(ctx, o, s.redis.Addr, p.redis); err != nil {
				return err
			}
			row[1] = fmt.Sprintf("%.0f", redis)
		}
		for _, t := range clusters {
			each, err := p.medianBytes(ctx, o, t.leader.RESP, p.phonond)
			if err != nil {
				return err
			}
			if row = append(row, fmt.Sprintf("%.0f", each), ""); p.redis != nil {
				row[len(row)-1] = fmt.Sprintf("%.2f", each/redis)
			}
		}
		fmt.Printf("| %s |\n", strings.Join(row, " | "))
	}
	fmt.Println()
	return nil
}

// medianBytes returns the median of bytesPerItem. Each round deletes its keys, and leaves its sessions.
func (p memoryItem) medianBytes(ctx context.Context, o options, addr string, command func(int) []string) (float64, error) {
	var rounds []float64
	for range min(o.rounds, shapeRounds) {
		each, err := bytesPerItem(ctx, addr, p.number, command)
		if err != nil {
			return 0, err
		}
		rounds = append(rounds, each)
		if _, err := proctest.Call(addr, "FLUSHALL"); err != nil {
			return 0, err
		}
	}
	return proctest.Quantile(rounds, 0.5), nil
}

// bytesPerItem runs the given number of commands, and returns the growth of used_memory per command.
func bytesPerItem(ctx context.Context, addr string, number int, command func(i int) []string) (float64, error) {
	before, err := proctest.LiveMemory(addr)
	if err != nil {
		return 0, err
	}
	if err := createKeys(ctx, addr, number, command); err != nil {
		return 0, err
	}
	after, err := proctest.LiveMemory(addr)
	return (after - before) / float64(number), err
}

// createKeys runs commands whose first argument is a key, and then looks the keys up. That makes Redis finish
// rehashing, and free its old tables.
func createKeys(ctx context.Context, addr string, number int, command func(i int) []string) error {
	if err := sendAll(ctx, addr, number, command); err != nil {
		return err
	}
	return sendAll(ctx, addr, number, func(i int) []string { return []string{"EXISTS", command(i)[1]} })
}

// sendAll sends command(0) to command(number-1), in no particular order.
func sendAll(ctx context.Context, addr string, number int, command func(i int) []string) error {
	const connections = 50 // many connections, because each opens its sessions sequentially
	return proctest.Parallel(connections, func(i int) error {
		return pipeline(ctx, addr, command, i*number/connections, (i+1)*number/connections)
	})
}

// pipeline sends commands in pipelines of a hundred, small enough that a busy cluster answers all connections
// before they time out.
func pipeline(ctx context.Context, addr string, command func(i int) []string, from, to int) error {
	c, err := proctest.Dial(addr)
	if err != nil {
		return err
	}
	defer c.Close()
	for from < to {
		var commands [][]string
		for ; from < to && len(commands) < 100; from++ {
			commands = append(commands, command(from))
		}
		if err := errors.Join(pipe(c, commands), ctx.Err()); err != nil {
			return err
		}
	}
	return nil
}

// pipe pipelines commands, and fails on an error or nil reply.
func pipe(c *proctest.Conn, commands [][]string) error {
	replies, err := c.Pipe(commands)
	if err != nil {
		return err
	}
	for i, r := range replies {
		if r.IsError() || r.Kind == resp.Nil {
			return fmt.Errorf("%q: %q", commands[i], r.Str)
		}
	}
	return nil
}

// number returns the number that follows the first occurrence of a substring in text, or 0.
func number(text, place string) float64 {
	_, text, _ = strings.Cut(text, place)
	end := strings.IndexFunc(text+"\n", func(r rune) bool { return r < '0' || r > '9' })
	n, _ := strconv.ParseFloat(text[:end], 64)
	return n
}

// fill stores the given number of keys. Key i is named fmt.Sprintf(format, i).
func fill(ctx context.Context, to endpoint, keys int, format, value string) error {
	c, err := to.dial()
	if err != nil {
		return err
	}
	defer c.Close()
	args := []string{"MSET"}
	for i := range keys {
		if args = append(args, fmt.Sprintf(format, i), value); len(args) > 1000 || i == keys-1 {
			if v, err := c.Do(args...); err != nil || v.IsError() || ctx.Err() != nil {
				return errors.Join(fmt.Errorf("MSET: %q", v.Str), err, ctx.Err())
			}
			args = args[:1]
		}
	}
	return nil
}

// compareKills kills the leader of each cluster in every round. The clients use the other nodes.
func (s *servers) compareKills(ctx context.Context, o options) error {
	fmt.Print("| longest wait after `kill -9` of the leader | median ms | longest ms |\n|---|--:|--:|\n")
	for _, t := range s.clustersFor(killing) {
		var pauses []time.Duration
		for round := range o.rounds {
			pause, err := t.kill(ctx, round)
			if err != nil {
				return fmt.Errorf("%s: %w", t.name, err)
			}
			pauses = append(pauses, pause)
		}
		fmt.Printf("| %s | %s | %s |\n", t.name, millis(proctest.Quantile(pauses, 0.5)), millis(proctest.Quantile(pauses, 1)))
	}
	fmt.Println()
	return nil
}

func (t *testCluster) kill(ctx context.Context, round int) (time.Duration, error) {
	const steady = 2000 // replies that each client must get before and after the kill
	victim, err := t.leader.Leader(ctx, region, nil)
	if err != nil {
		return 0, err
	}
	rest := t.cluster.Others(victim)
	load, err := proctest.StartLoad(proctest.LoadOptions{
		Name:    fmt.Sprint("kill", round),
		Addrs:   proctest.Addrs(rest),
		Clients: contenders,
		Shared:  1,
	})
	if err != nil {
		return 0, err
	}
	err = load.Progress(ctx, steady)
	killed := time.Now()
	if err == nil {
		err = victim.Kill()
	}
	if err == nil {
		err = load.Progress(ctx, steady)
	}
	back := time.Now()
	if err = errors.Join(err, load.Stop()); err != nil {
		return 0, err
	}
	if err := victim.StartAndWait(ctx); err != nil {
		return 0, err
	}
	t.leader, err = rest[0].Leader(ctx, region, nil)
	return load.Pause(killed, back), err
}

// compareSnapshots measures SET latency during and between the nodes' regular snapshots.
func (s *servers) compareSnapshots(ctx context.Context, _ options) error {
	fmt.Printf("| `SET` with %d keys, %d clients | p50 ms | p99 ms | longest ms |\n|---|--:|--:|--:|\n", snapshotKeys, contenders)
	for _, t := range s.clustersFor(snapshots) {
		if err := fill(ctx, t.at(t.leader), snapshotKeys, small, "0123456789abcdef"); err != nil {
			return fmt.Errorf("%s: %w", t.name, err)
		}
		if err := t.snapshots(ctx); err != nil {
			return fmt.Errorf("%s: %w", t.name, err)
		}
		if _, err := proctest.Call(t.leader.RESP, "FLUSHALL"); err != nil { // free disk space for the next cluster
			return fmt.Errorf("%s: %w", t.name, err)
		}
	}
	fmt.Println()
	return nil
}

// interval is a period in which a node was writing a snapshot.
type interval struct{ from, to time.Time }

func (t *testCluster) snapshots(ctx context.Context) error {
	watching, stop := context.WithCancel(ctx)
	defer stop()
	found := make(chan []interval, 1)
	go func() { found <- t.watchSnapshots(watching) }()
	c, err := newClientPool(t.at(t.leader), workloads["set"], contenders)
	if err != nil {
		return err
	}
	defer c.close()
	began := time.Now()
	ops, err := c.work(ctx, began, snapshotTime)
	if err != nil {
		return err
	}
	proctest.Sleep(ctx, snapshotTook) // a snapshot is only counted once it is complete
	stop()
	intervals := <-found
	var quiet, busy []time.Duration
	for _, op := range ops {
		if slices.ContainsFunc(intervals, func(m interval) bool { return op.to > m.from.Sub(began) && op.from < m.to.Sub(began) }) {
			busy = append(busy, op.to-op.from)
		} else {
			quiet = append(quiet, op.to-op.from)
		}
	}
	for _, row := range []struct {
		name  string
		times []time.Duration
	}{{"without a snapshot", quiet}, {fmt.Sprintf("during one of %d snapshots", len(intervals)), busy}} {
		r := summary(row.times)
		fmt.Printf("| %s, %s | %s | %s | %s |\n", t.name, row.name, millis(r.p50), millis(r.p99), millis(proctest.Quantile(row.times, 1)))
	}
	return nil
}

// watchSnapshots polls the nodes until ctx is done, and returns the periods in which they wrote snapshots.
func (t *testCluster) watchSnapshots(ctx context.Context) (found []interval) {
	const look = 100 * time.Millisecond
	seen := map[string]float64{}
	for ctx.Err() == nil {
		for _, n := range t.cluster.Nodes() {
			line, err := groupInfo(n)
			if err != nil {
				continue
			}
			count, took := number(line, ",snapshots="), number(line, ",snapshot_ms=")
			if before, ok := seen[n.ID]; ok && count > before {
				now := time.Now()
				found = append(found, interval{now.Add(-time.Duration(took)*time.Millisecond - 3*look), now})
			}
			seen[n.ID] = count
		}
		proctest.Sleep(ctx, look)
	}
	return found
}
