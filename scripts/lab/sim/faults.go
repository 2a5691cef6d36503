package sim

import (
	"math/rand/v2"
	"slices"
	"syscall"
	"time"

	"phonond/cluster/placement"
	"phonond/scripts/harness/simdisk"
	"phonond/scripts/harness/simnet"
	"phonond/scripts/lab/history/appends"
	"phonond/scripts/lab/history/suite"
)

// faults has all kinds of faults, by the names for "make sim FAULTS=...".
var faults = []fault{
	{"crash", crashSome},
	{"crash-all", crashAll},
	{"crash-at-write", crashAtWrite},
	{"move", moveAll},
	{"terminate", terminateSome},
	{"cut", cutOff},
	{"one-way", cutOneWay},
	{"bridge", bridge},
	{"region-cut", cutRegion},
	{"slow-replies", slowReplies},
	{"late-word", lateWord},
	{"reset", resetStreams},
	{"storm", storm},
	{"disk-stall", stallDisk},
	{"disk-slow", slowDisk},
	{"disk-fail", failDisk},
	{"disk-full", fillDisk},
	{"disk-low", scarceSpace},
	{"wall", jumpWall},
	{"transfer", transferLead},
	{"wipe", wipeDisk},
	{"leave", leaveCluster},
	{"region", changeRegions},
	{"place", moveKeys},
	{"recover", recoverRegion},
	{"restore", restoreKeys},
	{"may-restart", rollingRestart},
	{"clock-set", setTime},
	{"upgrade-hold", holdAgain},
}

// some returns some random nodes, at least one and at most max.
func (r *run) some(rng *rand.Rand, max int) []string {
	names := r.cluster.Names()
	rng.Shuffle(len(names), func(i, j int) { names[i], names[j] = names[j], names[i] })
	return names[:1+rng.IntN(min(max, len(names)))]
}

// target returns a random node, mostly a leader, because most work is done there.
func (r *run) target(rng *rand.Rand) string {
	groups := r.groups()
	if rng.IntN(3) > 0 {
		if leader := r.cluster.Leader(groups[rng.IntN(len(groups))]); leader != "" {
			return leader
		}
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

// crashAtWrite stops a node as a power failure does, in the middle of a write.
func crashAtWrite(r *run, rng *rand.Rand) bool {
	n := r.nodes[r.target(rng)]
	crashed := make(chan struct{})
	tear := []simdisk.Tear{simdisk.Lost, simdisk.Torn, simdisk.Torn, simdisk.Done}[rng.IntN(4)]
	n.disk.Arm(1+rng.IntN(30), tear, func() { close(crashed) })
	select {
	case <-crashed:
	case <-time.After(10 * time.Second):
	case <-r.faults.over:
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

// moveAll stops all nodes, and starts them again at other addresses.
func moveAll(r *run, rng *rand.Rand) bool {
	r.hold(r.cluster.Names())
	for name := range r.nodes {
		r.crash(name)
	}
	r.faults.pause(between(rng, 0, 3*time.Second))
	r.cluster.Move()
	r.release(r.cluster.Names())
	return true
}

func terminateSome(r *run, rng *rand.Rand) bool {
	r.keepDown([]string{r.target(rng)}, r.stop, between(rng, 0, 5*time.Second))
	return true
}

// apart cuts the links between two sets of nodes for a while. Clients still reach all nodes.
func (r *run) apart(one, other []string, d time.Duration) {
	for _, a := range one {
		for _, b := range other {
			r.cluster.Net.Cut(a, b)
		}
	}
	r.faults.pause(d)
	for _, a := range one {
		for _, b := range other {
			r.cluster.Net.Heal(a, b)
		}
	}
}

func (r *run) others(not ...string) []string {
	return slices.DeleteFunc(r.cluster.Names(), func(name string) bool { return slices.Contains(not, name) })
}

func outage(rng *rand.Rand) time.Duration { return between(rng, 100*time.Millisecond, 20*time.Second) }

func cutOff(r *run, rng *rand.Rand) bool {
	side := []string{r.target(rng)}
	if rng.IntN(2) == 0 {
		side = r.some(rng, len(r.nodes)-1)
	}
	r.apart(side, r.others(side...), outage(rng))
	return true
}

func cutOneWay(r *run, rng *rand.Rand) bool {
	victim := r.target(rng)
	others := r.others(victim)
	if rng.IntN(2) == 0 {
		others = others[:1+rng.IntN(len(others))]
	}
	out := rng.IntN(2) == 0
	for _, o := range others {
		if out {
			r.cluster.Net.CutOneWay(victim, o)
		} else {
			r.cluster.Net.CutOneWay(o, victim)
		}
	}
	r.faults.pause(outage(rng))
	for _, o := range others {
		r.cluster.Net.Heal(victim, o)
	}
	return true
}

// bridge divides the nodes into two halves without a link between them, except for one node that is
// linked to all.
func bridge(r *run, rng *rand.Rand) bool {
	names := r.others(r.target(rng))
	rng.Shuffle(len(names), func(i, j int) { names[i], names[j] = names[j], names[i] })
	if len(names) < 2 {
		return false
	}
	half := 1 + rng.IntN(len(names)-1)
	r.apart(names[:half], names[half:], outage(rng))
	return true
}

func cutRegion(r *run, rng *rand.Rand) bool {
	if len(r.plan.regions) < 2 {
		return false
	}
	inside := r.inRegion(r.plan.regions[rng.IntN(len(r.plan.regions))].Name)
	r.apart(inside, r.others(inside...), outage(rng))
	return true
}

// slowReplies delays everything that a node sends: requests reach it in time, but its replies are
// late.
func slowReplies(r *run, rng *rand.Rand) bool {
	victim := r.target(rng)
	late := between(rng, 200*time.Millisecond, 4*time.Second)
	for _, o := range r.others(victim) {
		r.cluster.Net.Delay(victim, o, late)
	}
	r.faults.pause(outage(rng))
	for _, o := range r.others(victim) {
		r.cluster.Net.NoDelay(victim, o)
	}
	return true
}

// lateWord elects another leader while the old one does not notice. What the others send reaches
// the old leader late, but early enough for it to go on leading. Then either the others do not
// receive its messages any more, or it has to transfer the lead.
func lateWord(r *run, rng *rand.Rand) bool {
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
	r.faults.pause(time.Second)
	cut := rng.IntN(2) == 0
	if cut {
		for _, o := range others {
			r.cluster.Net.CutOneWay(victim, o)
		}
	} else {
		r.transfer(victim, name, others[rng.IntN(len(others))])
	}
	r.faults.pause(2 * time.Second)
	for _, o := range others {
		r.cluster.Net.NoDelay(o, victim)
		if cut {
			r.cluster.Net.Heal(victim, o)
		}
	}
	return true
}

// resetStreams closes connections, sometimes several in a row. So requests are sent again that had
// already arrived.
func resetStreams(r *run, rng *rand.Rand) bool {
	for range 1 + rng.IntN(8) {
		a := r.target(rng)
		others := r.others(a)
		r.cluster.Net.Reset(a, others[rng.IntN(len(others))])
		r.faults.pause(between(rng, 0, time.Second))
	}
	return true
}

// storm delays, loses and duplicates packets on every link.
func storm(r *run, rng *rand.Rand) bool {
	r.cluster.Net.SetNoise(simnet.Noise{
		Rand: suite.Rand(rng.Uint64(), "storm"), Jitter: between(rng, 10*time.Millisecond, time.Second), Loss: 0.3 * rng.Float64(), Duplicate: 0.3 * rng.Float64(),
	})
	r.faults.pause(outage(rng))
	r.cluster.Net.SetNoise(r.weather())
	return true
}

// onDisks causes a fault on the disks of nodes for a while. why is the reason that a node may give
// for ending itself because of it, "" if it must not.
func (r *run) onDisks(names []string, why excuse, d time.Duration, begin, end func(*simdisk.Disk)) {
	for _, name := range names {
		if why != "" {
			r.nodes[name].trouble(why, 1)
		}
		begin(r.nodes[name].disk)
	}
	r.faults.pause(d)
	for _, name := range names {
		end(r.nodes[name].disk)
		if why != "" {
			r.nodes[name].trouble(why, -1)
		}
	}
}

func stallDisk(r *run, rng *rand.Rand) bool {
	r.onDisks([]string{r.target(rng)}, diskHangs, outage(rng), (*simdisk.Disk).Stall, (*simdisk.Disk).Resume)
	return true
}

func slowDisk(r *run, rng *rand.Rand) bool {
	worst := between(rng, 5*time.Millisecond, 2*time.Second)
	r.onDisks([]string{r.target(rng)}, "", outage(rng),
		func(d *simdisk.Disk) { d.Slow(worst/10, worst) }, func(d *simdisk.Disk) { d.Slow(0, 0) })
	return true
}

func failDisk(r *run, rng *rand.Rand) bool {
	r.onDisks([]string{r.target(rng)}, diskFails, between(rng, 10*time.Millisecond, 3*time.Second),
		func(d *simdisk.Disk) { d.Fail(syscall.EIO) }, func(d *simdisk.Disk) { d.Fail(nil) })
	return true
}

func fillDisk(r *run, rng *rand.Rand) bool {
	victims := r.some(rng, 1)
	if rng.IntN(2) == 0 {
		victims = r.cluster.Names()
	}
	r.onDisks(victims, diskFull, outage(rng), func(d *simdisk.Disk) { d.Fill(true) }, func(d *simdisk.Disk) { d.Fill(false) })
	return true
}

// scarceSpace reports little or hardly any free space on the disks of some nodes.
func scarceSpace(r *run, rng *rand.Rand) bool {
	victims := r.some(rng, 1)
	if rng.IntN(2) == 0 {
		victims = r.some(rng, len(r.nodes))
	}
	room := []uint64{lowSpace, noSpace}[rng.IntN(2)]
	for _, name := range victims {
		r.nodes[name].room.Store(room)
	}
	r.faults.pause(outage(rng))
	for _, name := range victims {
		r.nodes[name].room.Store(0)
	}
	return true
}

// jumpWall changes the wall clock of a node by up to an hour and a half, forwards or backwards,
// until the end of the run.
func jumpWall(r *run, rng *rand.Rand) bool {
	r.setWall(r.target(rng), time.Duration(rng.Int64N(int64(3*time.Hour)))-90*time.Minute)
	return true
}

// transferLead requests a transfer of the lead, whether it is possible or not.
func transferLead(r *run, rng *rand.Rand) bool {
	groups := r.groups()
	return r.transfer(r.anyNode(rng), groups[rng.IntN(len(groups))], r.anyNode(rng))
}

// transfer asks a node to transfer the lead of a group to another one.
func (r *run) transfer(ask, group, to string) bool {
	_, err := r.reply(ask, "PHONON.TRANSFER-LEADER", group, to)
	return err == nil
}

// wipeDisk replaces the disk of a node by an empty one. The next disk is lost only when the node has all
// its replicas again: a cluster with three voters in a group survives one loss at a time.
func wipeDisk(r *run, rng *rand.Rand) bool {
	if len(r.nodes) < 3 || !r.wiping.TryLock() {
		return false
	}
	defer r.wiping.Unlock()
	// While another fault has a node down, its vote may have been taken, so that a group has two voters for a while.
	if !r.faults.await(r.redundant) {
		return false
	}
	name := r.target(rng)
	r.keepDown([]string{name}, func(name string) bool {
		r.crash(name)
		r.wipe(name)
		return true
	}, between(rng, 0, 5*time.Second))
	for r.faults.going() && (r.ready(name) != nil || !r.redundant()) {
		r.faults.pause(time.Second)
	}
	return true
}

// leaveCluster lets a node leave, and stay again after a while. If it has left by then, it comes back with
// an empty disk.
func leaveCluster(r *run, rng *rand.Rand) bool {
	if len(r.nodes) < 3 || !r.wiping.TryLock() {
		return false
	}
	defer r.wiping.Unlock()
	name := r.target(rng)
	n := r.nodes[name]
	n.trouble(hasLeft, 1)
	defer n.trouble(hasLeft, -1)
	_, _ = r.operator(r.anyNode(rng))("PHONON.NODE", "LEAVE", name, "FORCE") // after an error, the node may leave all the same
	r.faults.pause(between(rng, 0, 25*time.Second))
	for { // also after the end of the faults: the run ends with all nodes
		left, err := r.operator(r.anyNode(rng)).CancelLeave(name)
		if err != nil {
			time.Sleep(time.Second)
			continue
		}
		if left {
			r.keepDown([]string{name}, func(name string) bool {
				r.crash(name)
				r.cluster.Wipe(name)
				return true
			}, between(rng, 0, 5*time.Second))
		}
		break
	}
	for r.faults.going() && (r.ready(name) != nil || !r.redundant()) {
		r.faults.pause(time.Second)
	}
	return true
}

// changeRegions changes a few times where groups are at home, which regions there are, and what the cluster survives.
func changeRegions(r *run, rng *rand.Rand) bool {
	regions := r.groups()[1:]
	const spare = "aside" // in which there are no nodes
	done := false
	for range 1 + rng.IntN(3) {
		change := [][]string{
			{"PRIMARY", regions[rng.IntN(len(regions))]}, {"SURVIVE", string(placement.GoalNode)}, {"SURVIVE", string(placement.GoalRegion)}, {"ADD", spare}, {"REMOVE", spare},
		}[rng.IntN(5)]
		_, err := r.operator(r.anyNode(rng))("PHONON.REGION", change[0], change[1], "FORCE")
		done = done || err == nil
		r.faults.pause(between(rng, 0, 10*time.Second))
	}
	return done
}

// moveKeys moves the keys of some clients to other groups, a few times, and cancels some of the moves.
func moveKeys(r *run, rng *rand.Rand) bool {
	regions := r.groups()[1:]
	done := false
	for range 1 + rng.IntN(4) {
		where := append([]string{"spread", "default"}, regions...)[rng.IntN(2+len(regions))]
		changes := [][]string{
			{"PREFIX", "claims:", where}, {"PREFIX", "queue:", where}, {"PREFIX", "stream:", where}, {"PREFIX", "h:", where}, {"PREFIX", "last", where},
			{"DEFAULT", string(placement.DefaultPrimary)}, {"DEFAULT", string(placement.DefaultSpread)},
			{"PREFIX", "h:", placement.Everywhere}, {"PREFIX", "h:", "home"}, {"PREFIX", "claims:", placement.Everywhere},
			{"PREFIX", "merges:", where}, {"PREFIX", "merges:", regions[rng.IntN(len(regions))]},
			{"PREFIX", suite.FreshPrefix, placement.Everywhere}, {"PREFIX", suite.FreshPrefix, "home"}, {"PREFIX", suite.FreshPrefix, where},
		}
		if r.plan.orderOnly || rng.IntN(4) == 0 {
			changes = [][]string{
				{"PREFIX", appends.Prefix, where}, {"PREFIX", appends.Prefix, regions[rng.IntN(len(regions))]}, {"PREFIX", appends.Everywhere, where},
				{"DEFAULT", string(placement.DefaultPrimary)}, {"DEFAULT", string(placement.DefaultSpread)},
				{"PREFIX", appends.Everywhere, placement.Everywhere}, {"PREFIX", appends.Everywhere, placement.Everywhere}, {"PREFIX", appends.Everywhere, "home"},
				{"PREFIX", appends.Ordinary, placement.Everywhere}, {"PREFIX", appends.Ordinary, "home"},
			}
		}
		_, err := r.operator(r.anyNode(rng))(append([]string{"PHONON.PLACE"}, changes[rng.IntN(len(changes))]...)...)
		done = done || err == nil
		if rng.IntN(3) == 0 { // a move of few keys takes some round trips
			r.faults.pause(between(rng, 0, time.Second))
			r.operator(r.anyNode(rng))("PHONON.PLACE", "CANCEL")
		}
		r.faults.pause(between(rng, 0, 10*time.Second))
	}
	return done
}
