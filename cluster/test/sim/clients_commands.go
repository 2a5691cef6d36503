package sim

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"phonond/cluster/test/sim/generator"
	"phonond/cluster/test/sim/witness"
	"phonond/fsm/lineage"
	"phonond/redisproto/resp"
	"phonond/scripts/lab/history/suite"
)

// commandsWorkload is the workload of packages generator and witness.
const commandsWorkload = "commands"

func (r *run) newWitness() *witness.Witness {
	return witness.New(witness.Config{
		Now:           r.monitor.now,
		Report:        r.monitor.violation,
		Lost:          r.monitor.isLost,
		Owners:        map[string]string{},
		Migrates:      r.has("place") || r.has("region") || r.has("restore") || r.has("recover"),
		HoldsUpgrade:  r.has("upgrade-hold"),
		LacksMemory:   r.has("memory") || r.plan.smallAllowances,
		LimitsReplies: r.plan.replyLimits.Total != 0,
		LacksDisk:     r.has("disk-full") || r.has("disk-low"),
		Scripts:       generator.Scripts,
		Steps:         maxSteps,
		Staleness:     suite.MaxStaleness + suite.MaxStaleness/50, // clocks drift
		Migrating:     r.migrating,
		Route: func(node string, key []byte) string {
			if n := r.cluster.Node(node); n != nil {
				return n.Owner(key)
			}
			return ""
		},
		FollowRecoveries: r.followRecoveries,
	})
}

// followRecoveries implements [witness.Config.FollowRecoveries]. The result stays valid if the node crashes.
func (r *run) followRecoveries(node string) func() witness.Recoveries {
	n := r.cluster.Node(node)
	if n == nil {
		return func() witness.Recoveries { return witness.Recoveries{} }
	}
	known := map[string]uint64{}
	for _, group := range r.groups() {
		known[group] = n.Generation(group)
	}
	return func() witness.Recoveries {
		groups := slices.DeleteFunc(r.groups(), func(group string) bool { return n.Generation(group) == known[group] })
		migrated := func(group string) bool { return r.monitor.repairs.migratedAfter(group, known[group]) }
		return witness.Recoveries{Groups: groups, Migrated: slices.ContainsFunc(groups, migrated)}
	}
}

// newKey returns an unused key for [run.sendChecked], and the leader of its group. ok is false if there is no leader, or
// the witness checks no commands in this run.
func (r *run) newKey(rng *rand.Rand) (key, leader string, ok bool) {
	if !r.runs(commandsWorkload) {
		return "", "", false
	}
	tag := generator.Tags[0]
	leader = r.cluster.Leader(r.witness.Owners[tag])
	return fmt.Sprintf("{%s}fault%d", tag, rng.Uint32()), leader, leader != ""
}

// sendChecked sends a command for database 1 to a node in the background, and has the witness check what becomes of it.
// The function that it returns disconnects a moment later.
func (r *run) sendChecked(rng *rand.Rand, node string, command []string) (disconnect func()) {
	conn, err := r.dial(node)
	if err != nil {
		return func() {}
	}
	c := &witness.Client{
		Witness: r.witness,
		Node:    node,
		DB:      1,
		Rand:    rand.New(rand.NewPCG(rng.Uint64(), 0)),
		Pipe:    timedConn{Client: conn, run: r, limited: false}.Pipe,
	}
	r.nemesis.all.Go(func() {
		if replies, err := c.Pipe([][]string{{"SELECT", "1"}}); err == nil && !replies[0].IsError() {
			_, _, _ = c.Pipeline([][]string{command})
		}
	})
	return func() { time.AfterFunc(3*time.Second, func() { conn.Close() }) }
}

// connectChecked returns a checked connection to database 1 of a node, or nil.
func (r *run) connectChecked(rng *rand.Rand, node string) (c *witness.Client, disconnect func()) {
	conn, err := r.dial(node)
	if err != nil {
		return nil, nil
	}
	c = &witness.Client{
		Witness: r.witness,
		Node:    node,
		DB:      1,
		Rand:    rand.New(rand.NewPCG(rng.Uint64(), 0)),
		Pipe:    timedConn{Client: conn, run: r, limited: true}.Pipe,
	}
	if replies, err := c.Pipe([][]string{{"SELECT", "1"}}); err != nil || replies[0].IsError() {
		conn.Close()
		return nil, nil
	}
	return c, func() { conn.Close() }
}

// startCommands starts the clients of the generated workload, and a subscriber to their scripts' messages.
func (r *run) startCommands(clients *sync.WaitGroup) {
	operator := r.operator(r.cluster.Names()[0])
	r.cluster.Wait("the workload is set up", func() bool {
		groups, err := operator(append([]string{"PHONON.RESTORE", "REGIONS"}, generator.Tags...)...)
		for i, g := range groups.Elems {
			r.witness.Owners[generator.Tags[i]] = g.Str
		}
		_, loadErr := operator("FUNCTION", "LOAD", "REPLACE", generator.Library)
		status, statusErr := operator("PHONON.STATUS")
		id := status.Field("cluster_id").Str
		r.witness.Cluster = lineage.Cluster{ID: id, Lineage: id}
		return err == nil && loadErr == nil && statusErr == nil
	})
	checksOtherKeys := r.has("recover") || r.has("restore") || r.has("disk-stall-cut") || r.runsOwners()
	g := generator.New(r.seed, checksOtherKeys)
	steps := logUniform(suite.Rand(r.seed, "steps"), 10, 300)
	for id := range r.plan.clients {
		var last suite.Conn
		var checked *witness.Client
		c := g.Client(suite.Rand(r.seed, fmt.Sprint("commands ", id)))
		r.startClient(clients, r.dial, id, 1, steps, r.plan.thinkTime, true, func(node string, conn suite.Conn) error {
			if conn != last {
				last = conn
				checked = &witness.Client{Witness: r.witness, Node: node, Pipe: conn.Pipe}
				if err := c.Connect(checked); err != nil {
					return err
				}
			}
			return c.Step(checked, conn.HangUp)
		})
	}
	r.startClient(clients, r.dial, r.plan.clients, 1, 1, 0, true, func(node string, conn suite.Conn) error {
		_, err := conn.Pipe([][]string{{"SUBSCRIBE", generator.Channel}})
		defer context.AfterFunc(r.clientsCtx, func() { conn.Close() })()
		for times, m := map[string]int{}, (resp.Value{}); err == nil; {
			if m, err = conn.Next(); err == nil {
				times[m.Elems[2].Str]++
				r.witness.Received(node, m.Elems[2].Str, times[m.Elems[2].Str])
			}
		}
		return err
	})
}
