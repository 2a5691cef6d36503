package sim

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"phonond/cluster/internal/placement"
	"phonond/cluster/test/sim/generator"
	"phonond/cluster/test/simdisk"
	"phonond/cluster/test/simnet"
	"phonond/scripts/harness/replay"
	"phonond/scripts/lab/history/suite"
)

// faultClasses lists all fault kinds, by the names that "make sim FAULTS=..." takes. A seed picks from each class
// separately, so that unrelated kinds meet often.
var faultClasses = [][]fault{
	{{"crash", crashSome}, {"crash-all", crashAll}, {"crash-at-write", crashAtWrite}, {"move", moveAll}, {"terminate", terminateSome}},
	{
		{"pause", pauseNode},
		{"stuck-loop", stallLoop},
		{"links", cutLinks},
		{"reset", resetStreams},
		{"lost-reply", loseBlockedReply},
		{"withdrawn-script", withdrawScript},
		{"one-link", cutOneLink},
		{"snapshot-cut", loseLeaderAfterSnapshot},
	},
	{
		{"cut", partitionNodes},
		{"one-way", partitionOneWay},
		{"bridge", bridge},
		{"region-cut", partitionRegion},
		{"long-cut", outlastProposer},
		{"slow-cut", delayAndPartition},
	},
	{{"slow-replies", slowReplies}, {"late-word", staleLeader}, {"storm", degradeNetwork}, {"transfer", transferLeadership}},
	{
		{"disk-stall", stallDisk},
		{"disk-stall-cut", stallDiskAndPartition},
		{"late-commit", delayCommit},
		{"disk-slow", slowDisk},
		{"disk-fail", failDisk},
		{"disk-full", fillDisk},
		{"disk-low", scarceSpace},
	},
	{
		{"wipe", straggling(wipeDisk)},
		{"leave", straggling(removeNode(false))},
		{"remove", straggling(removeNode(true))},
		{"dead-node", killForLong},
	},
	{{"region", straggling(changeRegions)}, {"place", migrateKeys}, {"may-restart", rollingRestart}, {"upgrade-hold", holdAgain}},
	{{"recover", recoverRegion}, {"restore", restoreKeys}, {"wall", jumpWall}, {"clock-set", setTime}, {"memory", fillMemory}},
	{{"dials-only", firewall(blockInbound)}, {"dialled-only", firewall(blockOutbound)}, {"maintenance", maintainAndFail}},
}

// some returns between one and max random nodes.
func (r *run) some(rng *rand.Rand, max int) []string {
	names := shuffled(rng, r.cluster.Names())
	return names[:1+rng.IntN(min(max, len(names)))]
}

// target returns a random node, usually a leader, because leaders do most of the work.
func (r *run) target(rng *rand.Rand) string {
	if node := r.triggered.Swap(nil); node != nil && rng.IntN(2) == 0 {
		return *node
	}
	groups := r.groups()
	if busiest := r.witness.Owners[generator.Tags[0]]; busiest != "" && rng.IntN(2) == 0 {
		groups = []string{busiest}
	}
	if rng.IntN(4) > 0 {
		if leader := r.cluster.Leader(groups[rng.IntN(len(groups))]); leader != "" {
			return leader
		}
	}
	return r.anyNode(rng)
}

// follower returns a random node that leads no group, or any node if all do.
func (r *run) follower(rng *rand.Rand) string {
	var leaders []string
	for _, group := range r.groups() {
		leaders = append(leaders, r.cluster.Leader(group))
	}
	if followers := r.others(leaders...); len(followers) > 0 {
		return pick(rng, followers)
	}
	return r.anyNode(rng)
}

func (r *run) groups() []string {
	groups := []string{placement.System}
	for _, region := range r.plan.regions {
		groups = append(groups, region.Name)
	}
	return groups
}

func crashSome(r *run, rng *rand.Rand) bool {
	victims := []string{r.target(rng)}
	if rng.IntN(3) == 0 {
		victims = r.some(rng, len(r.nodes))
	}
	r.keepDown(victims, r.crash, between(rng, 0, 12*time.Second))
	return true
}

func crashAll(r *run, rng *rand.Rand) bool {
	r.keepDown(r.cluster.Names(), r.crash, between(rng, 0, 3*time.Second))
	return true
}

// crashAtWrite fails a node's power in the middle of a disk write.
func crashAtWrite(r *run, rng *rand.Rand) bool {
	n := r.nodes[r.target(rng)]
	crashed := make(chan struct{})
	tear := []simdisk.Tear{simdisk.Lost, simdisk.Torn, simdisk.Torn, simdisk.Done}[rng.IntN(4)]
	n.disk.Arm(1+rng.IntN(30), tear, func() { close(crashed) })
	select {
	case <-crashed:
	case <-time.After(10 * time.Second):
	case <-r.nemesis.over:
	}
	n.disk.Disarm()
	select {
	case <-crashed:
		r.keepDown([]string{n.name}, r.crash, between(rng, 0, 5*time.Second))
		return true
	default:
		return false
	}
}

// moveAll crashes all nodes and restarts them at new addresses.
func moveAll(r *run, rng *rand.Rand) bool {
	r.hold(r.cluster.Names())
	r.endAll(r.cluster.Names(), r.crash)
	r.nemesis.pause(between(rng, 0, 3*time.Second))
	r.cluster.Move()
	r.release(r.cluster.Names())
	return true
}

func terminateSome(r *run, rng *rand.Rand) bool {
	r.keepDown([]string{r.target(rng)}, r.stop, between(rng, 0, 5*time.Second))
	return true
}

func pauseNode(r *run, rng *rand.Rand) bool {
	r.nemesis.pause(r.startPause(rng, r.target(rng), between(rng, time.Second, 15*time.Second)))
	return replay.Exact
}

// startPause stops a node for up to most, as SIGSTOP does, and returns for how long. A third of its goroutines resume
// late, as if they had been swapped out, so the others act on what was true before the pause.
func (r *run) startPause(rng *rand.Rand, node string, most time.Duration) time.Duration {
	n, d := r.nodes[node], min(most, time.Until(r.nemesis.end))
	r.event("pause", fmt.Sprint(n.name, " for ", d))
	resume := logUniform(rng, 200*time.Millisecond, 3*time.Second)
	r.mu.Lock()
	r.paused += d + resume
	r.mu.Unlock()
	replay.Pause(n.process, int64(d), func() int64 { return int64(rand.IntN(3)/2) * rand.Int64N(int64(resume)) })
	return d
}

// links returns both directions of each link between two sets of nodes, as sender and receiver.
func links(one, other []string) (list [][2]string) {
	for _, a := range one {
		for _, b := range other {
			list = append(list, [2]string{a, b}, [2]string{b, a})
		}
	}
	return list
}

// cut cuts links for d, and then heals them in order, with up to gap between two. Clients still reach all nodes.
func (r *run) cut(rng *rand.Rand, links [][2]string, d, gap time.Duration) {
	heals := r.cutLinks(links)
	r.nemesis.pause(d)
	r.event("heal", links)
	for _, heal := range heals {
		heal()
		r.nemesis.pause(between(rng, 0, gap))
	}
}

// cutLinks cuts links, and returns for each the function that ends its cut.
func (r *run) cutLinks(links [][2]string) (heals []func()) {
	r.event("cut", links)
	for _, l := range links {
		heals = append(heals, r.cluster.Net.CutOneWay(l[0], l[1]))
	}
	return heals
}

func shuffled[T any](rng *rand.Rand, list []T) []T {
	rng.Shuffle(len(list), func(i, j int) { list[i], list[j] = list[j], list[i] })
	return list
}

// partition partitions two sets of nodes. In half of the cases, the links heal one by one.
func (r *run) partition(rng *rand.Rand, one, other []string) {
	r.cut(rng, shuffled(rng, links(one, other)), outage(rng), perhaps(rng, 10*time.Millisecond, time.Second))
}

// cutLinks isolates some nodes from all others, and brings them back one after the other, link by link.
func cutLinks(r *run, rng *rand.Rand) bool {
	first := r.target(rng)
	isolated := append([]string{first}, shuffled(rng, r.others(first))[:1+rng.IntN(len(r.nodes)-1)*(rng.IntN(4)/3)]...)
	var list [][2]string
	for i := range isolated {
		list = append(list, shuffled(rng, links(isolated[i:i+1], r.others(isolated[i:]...)))...)
	}
	r.cut(rng, list, between(rng, 1500*time.Millisecond, 5*time.Second), logUniform(rng, 100*time.Millisecond, time.Second))
	return true
}

func (r *run) others(not ...string) []string {
	return slices.DeleteFunc(r.cluster.Names(), func(name string) bool { return slices.Contains(not, name) })
}

func outage(rng *rand.Rand) time.Duration { return between(rng, 100*time.Millisecond, 20*time.Second) }

func partitionNodes(r *run, rng *rand.Rand) bool {
	side := []string{r.target(rng)}
	if rng.IntN(2) == 0 {
		side = r.some(rng, len(r.nodes)-1)
	}
	r.partition(rng, side, r.others(side...))
	return true
}

func partitionOneWay(r *run, rng *rand.Rand) bool {
	victim := r.target(rng)
	others := r.others(victim)
	if rng.IntN(2) == 0 {
		others = others[:1+rng.IntN(len(others))]
	}
	end := rng.IntN(2)
	r.cut(rng, slices.DeleteFunc(links([]string{victim}, others), func(l [2]string) bool { return l[end] == victim }), outage(rng), 0)
	return true
}

// bridge partitions the nodes into two sides, except for one node that reaches both.
func bridge(r *run, rng *rand.Rand) bool {
	names := shuffled(rng, r.others(r.target(rng)))
	if len(names) < 2 {
		return false
	}
	half := 1 + rng.IntN(len(names)-1)
	r.partition(rng, names[:half], names[half:])
	return true
}

func partitionRegion(r *run, rng *rand.Rand) bool {
	if len(r.plan.regions) < 2 {
		return false
	}
	inside := r.inRegion(r.plan.regions[rng.IntN(len(r.plan.regions))].Name)
	r.partition(rng, inside, r.others(inside...))
	return true
}

// maxLongCut bounds the partition of [outlastProposer], which costs CPU time in proportion.
const maxLongCut = 30 * time.Second

// outlastProposer drops the reply to a blocked call, and keeps its node partitioned until the groups have forgotten the
// node's proposer ids. That outlasts the episode, so no other fault runs meanwhile.
func outlastProposer(r *run, rng *rand.Rand) bool {
	d := r.plan.proposerIdle * 5 / 4
	if d == 0 || d > maxLongCut {
		return false
	}
	done, ok := r.nemesis.exclusive()
	if !ok {
		return false
	}
	defer done()
	victim := r.follower(rng)
	others := r.others(victim)
	from := fmt.Sprintf("{%s}long-cut%d", generator.Tags[0], rng.Uint32())
	if r.runs(commandsWorkload) { // the workload of queues has its own endless waits
		defer r.sendChecked(rng, victim, blockingMove(from, "0"))()
		time.Sleep(time.Second)
	}
	r.event("long cut", victim)
	for _, other := range others {
		r.cluster.Net.CutOneWay(other, victim)
		defer r.cluster.Net.Heal(other, victim)
	}
	if r.runs(commandsWorkload) {
		defer r.sendChecked(rng, others[0], []string{"RPUSH", from, "first", "second"})()
	}
	time.Sleep(time.Second)
	for _, other := range others {
		r.cluster.Net.CutOneWay(victim, other)
	}
	time.Sleep(d)
	return true
}

// slowReplies delays everything that a node sends: it receives requests on time, but its replies are late.
func slowReplies(r *run, rng *rand.Rand) bool {
	victim := r.target(rng)
	late := between(rng, 200*time.Millisecond, 4*time.Second)
	for _, o := range r.others(victim) {
		r.cluster.Net.Delay(victim, o, late)
	}
	r.nemesis.pause(outage(rng))
	for _, o := range r.others(victim) {
		r.cluster.Net.NoDelay(victim, o)
	}
	return true
}

// delayAndPartition delays what a follower receives, and then partitions it. So its last leases arrive late.
func delayAndPartition(r *run, rng *rand.Rand) bool {
	victim := r.follower(rng)
	others := r.others(victim)
	late := between(rng, 200*time.Millisecond, time.Second)
	for _, o := range others {
		r.cluster.Net.Delay(o, victim, late)
		defer r.cluster.Net.NoDelay(o, victim)
	}
	r.nemesis.pause(3 * late)
	r.partition(rng, []string{victim}, others)
	return true
}

// staleLeader has a new leader elected before the old one notices. Messages to the old leader are delayed, but
// not enough to make it step down. Then either its own messages are dropped, or it is asked to transfer
// leadership.
func staleLeader(r *run, rng *rand.Rand) bool {
	groups := r.groups()
	name := groups[rng.IntN(len(groups))]
	victim := r.cluster.Leader(name)
	if victim == "" {
		return false
	}
	others := r.others(victim)
	for _, o := range others {
		r.cluster.Net.Delay(o, victim, 300*time.Millisecond+between(rng, 0, 150*time.Millisecond))
	}
	r.nemesis.pause(time.Second)
	if rng.IntN(2) == 0 {
		r.cut(rng, slices.DeleteFunc(links([]string{victim}, others), func(l [2]string) bool { return l[1] == victim }), 2*time.Second, 0)
	} else {
		to := others[rng.IntN(len(others))]
		r.nemesis.all.Go(func() { r.transfer(victim, name, to) })
		r.nemesis.pause(2 * time.Second)
	}
	for _, o := range others {
		r.cluster.Net.NoDelay(o, victim)
	}
	return true
}

// resetStreams resets one or more connections, so that requests that had already arrived are retried.
func resetStreams(r *run, rng *rand.Rand) bool {
	for n := 1 + rng.IntN(30); n > 0 && r.nemesis.active(); n-- {
		a := r.target(rng)
		others := r.others(a)
		if rng.IntN(2) == 0 {
			r.cluster.Net.Reset(a, others[rng.IntN(len(others))])
		} else {
			r.cluster.Net.ResetOne(a, others[rng.IntN(len(others))], rng)
		}
		r.nemesis.pause(between(rng, 0, time.Second/2))
	}
	return true
}

// degradeNetwork delays, loses and duplicates packets on every link.
func degradeNetwork(r *run, rng *rand.Rand) bool {
	r.cluster.Net.SetNoise(simnet.Noise{
		Rand:      suite.Rand(rng.Uint64(), "storm"),
		Jitter:    between(rng, 10*time.Millisecond, time.Second),
		Loss:      0.3 * rng.Float64(),
		Duplicate: 0.3 * rng.Float64(),
	})
	r.nemesis.pause(outage(rng))
	r.cluster.Net.SetNoise(r.noise())
	return true
}

// jumpWall shifts a node's wall clock by up to 90 minutes in either direction, for the rest of the run.
func jumpWall(r *run, rng *rand.Rand) bool {
	r.setWall(r.target(rng), time.Duration(rng.Int64N(int64(3*time.Hour)))-90*time.Minute)
	return true
}

// transferLeadership requests a random leadership transfer, which may be impossible.
func transferLeadership(r *run, rng *rand.Rand) bool {
	groups := r.groups()
	return r.transfer(r.anyNode(rng), groups[rng.IntN(len(groups))], r.anyNode(rng))
}

// transfer sends PHONON.TRANSFER-LEADER for group to a node, and reports whether the node replied.
func (r *run) transfer(ask, group, to string) bool {
	_, err := r.reply(ask, "PHONON.TRANSFER-LEADER", group, to)
	return err == nil
}

// straggling makes a node fall behind when a fault changes a group's members, and ends the episode with that node
// down. A fault at a random time would rarely hit the few seconds that a change takes.
func straggling(inject func(*run, *rand.Rand) bool) func(*run, *rand.Rand) bool {
	return func(r *run, rng *rand.Rand) bool {
		var straggler sync.WaitGroup
		defer straggler.Wait()
		victim := []string{r.anyNode(rng)}
		d := between(rng, 2*time.Second, 6*time.Second)
		changed := r.monitor.reconfigured.Wait()
		if rng.IntN(4) > 0 && r.straggling.TryLock() {
			straggler.Go(func() {
				defer r.straggling.Unlock()
				select {
				case <-changed:
					for _, s := range r.monitor.latestConfig.Load().Servers {
						if s.Suffrage != raft.Voter { // the change goes on without a learner
							victim[0] = placement.ReplicaNode(string(s.ID))
							break
						}
					}
					r.onDisks(victim, diskHangs, d, (*simdisk.Disk).Stall, func(d *simdisk.Disk) {
						r.crash(victim[0])
						d.Resume()
					})
					r.nemesis.cutShort()
					r.keepDown(victim, r.crash, maxFaultPhase)
				case <-time.After(min(12*time.Second, time.Until(r.nemesis.end))):
				}
			})
		}
		return inject(r, rng)
	}
}

// wipeDisk replaces a node's disk by an empty one. No other disk is lost until the node has all its replicas
// again, because three voters survive only one loss at a time.
func wipeDisk(r *run, rng *rand.Rand) bool {
	if len(r.nodes) < 3 || !r.wiping.TryLock() {
		return false
	}
	defer r.wiping.Unlock()
	// Another fault may have cost a node its vote, leaving a group with two voters for a while.
	if !r.nemesis.await(r.redundant) {
		return false
	}
	r.rejoin(rng, r.target(rng), true)
	return true
}

// removeNode returns a fault that removes a dead node, or lets a live one leave and later cancels that. If the node is
// gone by then, it rejoins with an empty disk.
func removeNode(dead bool) func(*run, *rand.Rand) bool {
	return func(r *run, rng *rand.Rand) bool {
		if len(r.nodes) < 3 || !r.wiping.TryLock() {
			return false
		}
		defer r.wiping.Unlock()
		if dead && !r.nemesis.await(r.redundant) {
			return false
		}
		name := r.target(rng)
		d := between(rng, 0, 25*time.Second)
		r.nodes[name].trackFault(hasLeft, 1)
		defer r.nodes[name].trackFault(hasLeft, -1)
		if dead { // either command may take effect despite an error
			r.keepDown([]string{name}, func(name string) {
				r.crash(name)
				if _, err := r.operator(r.others(name)[0])("PHONON.NODE", "REMOVE", name, "FORCE"); err == nil {
					r.monitor.diskLost(name)
				}
			}, d)
		} else {
			_, _ = r.operator(r.anyNode(rng))("PHONON.NODE", "LEAVE", name, "FORCE")
			r.nemesis.pause(d)
		}
		for { // retry even after the faults have ended: the run must end with all nodes
			operator := r.operator(r.anyNode(rng))
			if r.changeMetadata(operator) == nil {
				if left, err := operator.CancelLeave(name); err == nil {
					r.rejoin(rng, name, left)
					return true
				}
			}
			time.Sleep(time.Second)
		}
	}
}

// changeMetadata makes a change without consequences. After it, an earlier one with an unknown outcome cannot take effect.
func (r *run) changeMetadata(operator suite.Operator) error {
	_, err := operator("CONFIG", "SET", "hash-max-listpack-entries", fmt.Sprint(r.monitor.now().Milliseconds()))
	return err
}

// rejoin waits until a node has all its replicas. If wipe is set, it first restarts the node with an empty disk.
func (r *run) rejoin(rng *rand.Rand, name string, wipe bool) {
	if wipe {
		r.keepDown([]string{name}, func(name string) {
			r.crash(name)
			r.wipe(name)
		}, between(rng, 0, 5*time.Second))
	}
	r.nemesis.await(func() bool { return r.ready(name) == nil && r.redundant() })
}

// changeRegions changes the primary region, the set of regions and the survival goal a few times.
func changeRegions(r *run, rng *rand.Rand) bool {
	regions := r.groups()[1:]
	const spare = "aside" // the name of a region that has no nodes
	done := false
	for range 1 + rng.IntN(3) {
		change := [][]string{
			{"PRIMARY", regions[rng.IntN(len(regions))]},
			{"SURVIVE", string(placement.GoalNode)},
			{"SURVIVE", string(placement.GoalRegion)},
			{"ADD", spare},
			{"REMOVE", spare},
		}[rng.IntN(5)]
		_, err := r.operator(r.anyNode(rng))("PHONON.REGION", change[0], change[1], "FORCE")
		done = done || err == nil
		r.nemesis.pause(between(rng, 0, 10*time.Second))
	}
	return done
}
