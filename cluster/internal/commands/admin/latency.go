package admin

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"phonond/cluster/internal/peer/rpc"
	"phonond/cluster/internal/placement"
	"phonond/cluster/internal/tasks"
	"phonond/fsm/system"
)

// This file measures round-trip times between regions, to estimate the latency of cross-region writes.

const (
	probeNodes    = 2 // nodes per region that take measurements
	probeAttempts = 3 // round trips per measurement; the fastest counts, because the first may include connecting
)

// roundTrips maps pairs of regions to their round-trip time.
type roundTrips map[[2]string]time.Duration

func regionPair(a, b string) [2]string { return [2]string{min(a, b), max(a, b)} }

// measureRoundTrips has nodes in each region measure the round-trip time to the other regions. Pairs of regions
// that cannot reach each other are omitted.
func (c *Commands) measureRoundTrips() roundTrips {
	state := c.State.Load()
	probers := map[string][]string{} // ids of the nodes that take measurements, by region
	var nodes []string
	for _, node := range state.Nodes {
		if len(probers[node.Region]) < probeNodes {
			probers[node.Region] = append(probers[node.Region], node.ID)
			nodes = append(nodes, node.ID)
		}
	}
	if len(probers) < 2 {
		return nil
	}

	t := roundTrips{}
	answers := rpc.CallAll(c.Peers, func(ctx context.Context, node string) (map[string]time.Duration, error) {
		if !slices.Contains(nodes, node) {
			return nil, nil
		}
		return rpc.CallJSON[map[string]time.Duration](ctx, c.Peers, node, "trips", nodes)
	})
	for from, answer := range answers {
		for to, took := range answer {
			pair := regionPair(state.Node(from).Region, state.Node(to).Region)
			if best, known := t[pair]; !known || took < best {
				t[pair] = took
			}
		}
	}
	return t
}

// roundTripsTo measures the round-trip time to each of the given nodes that is in another region.
func (c *Commands) roundTripsTo(nodes []string) map[string]time.Duration {
	state := c.State.Load()
	ctx, cancel := context.WithTimeout(c.Peers.Ctx, rpc.Timeout/2)
	defer cancel()
	to := map[string]time.Duration{}
	measured := tasks.Map(nodes, func(id string) (trips []time.Duration) {
		node := state.Node(id)
		if node == nil || node.Region == c.Region {
			return nil
		}
		for range probeAttempts {
			began := time.Now()
			if _, err := c.Peers.Call(ctx, id, "features", nil); err != nil {
				break
			}
			trips = append(trips, time.Since(began))
		}
		return trips
	})
	for i, trips := range measured {
		if len(trips) > 0 {
			to[nodes[i]] = slices.Min(trips)
		}
	}
	return to
}

// format lists the round-trip times from a region, as in "us-west-1=70ms,eu-west-1=81ms".
func (t roundTrips) format(region string, others []string) string {
	var list []string
	for _, other := range others {
		if took, known := t[regionPair(region, other)]; known && other != region {
			list = append(list, fmt.Sprintf("%s=%v", other, took.Round(time.Millisecond/10)))
		}
	}
	return strings.Join(list, ",")
}

// writeLatency returns how long a write in a group waits for other regions to form a quorum. ok is false if a
// round-trip time is unknown.
func (t roundTrips) writeLatency(s *system.State, g *system.Group) (wait time.Duration, ok bool) {
	if len(g.Leaders) == 0 {
		return 0, false
	}
	home := s.Node(g.Leaders[0]).Region
	var waits []time.Duration
	for _, id := range g.Voters {
		if region := s.Node(id).Region; region == home {
			waits = append(waits, 0)
		} else if took, known := t[regionPair(home, region)]; known {
			waits = append(waits, took)
		} else {
			return 0, false
		}
	}
	slices.Sort(waits)
	// A write commits once the nearest majority of the voters has it, so the farthest of that majority decides.
	return waits[len(waits)/2], true
}

// farthest returns the longest round-trip time from a group's home region to any region with a replica. ok is
// false if one is unknown.
func (t roundTrips) farthest(s *system.State, g *system.Group) (longest time.Duration, ok bool) {
	for _, id := range g.Replicas() {
		if region := s.Node(id).Region; region != g.Home {
			took, known := t[regionPair(g.Home, region)]
			if !known {
				return 0, false
			}
			longest = max(longest, took)
		}
	}
	return longest, true
}

// everywhereLatency describes, with one line per owning group, how the write latency of a prefix changes when
// it becomes, or stops being, readable in every region.
func (c *Commands) everywhereLatency(s *system.State, prefix string, everywhere bool) (list []string) {
	owners := map[string]bool{}
	for i := range placement.MaxRegions * 4 { // sample several keys, because a spread prefix spans many groups
		owners[c.Table.Load().Region([]byte(prefix+strconv.Itoa(i)))] = true
	}
	t := c.measureRoundTrips()
	for _, name := range slices.Sorted(maps.Keys(owners)) {
		g := s.Group(name)
		if g == nil {
			continue
		}
		home, ok := t.writeLatency(s, g)
		farthest, known := t.farthest(s, g)
		before, after := home, home+farthest
		if !everywhere {
			before, after = after, before
		}
		if ok && known {
			list = append(list, fmt.Sprintf(
				"group %s: a write of these keys will wait %v for other regions, instead of %v", name,
				after.Round(time.Millisecond), before.Round(time.Millisecond)))
		} else {
			list = append(list, fmt.Sprintf(
				"group %s: the write latency of these keys is unknown, because a region is unreachable", name))
		}
	}
	return list
}

// latencyChanges describes, with one line per group, how a change of replicas affects write latency.
func (c *Commands) latencyChanges(before, after *system.State) (list []string) {
	regions := func(s *system.State, g *system.Group) (list []string) {
		for _, id := range g.Voters {
			list = append(list, s.Node(id).Region)
		}
		slices.Sort(list)
		return append(list, g.Home)
	}

	var t roundTrips
	for i := range after.Groups {
		now := &after.Groups[i]
		was := before.Group(now.Name)
		if was == nil || slices.Equal(regions(before, was), regions(after, now)) {
			continue
		}
		if t == nil {
			t = c.measureRoundTrips()
		}
		old, ok := t.writeLatency(before, was)
		wait, known := t.writeLatency(after, now)
		if ok && known && (wait-old).Abs() >= time.Millisecond {
			list = append(list, fmt.Sprintf("group %s: a write will wait %v for other regions, instead of %v",
				now.Name, wait.Round(time.Millisecond), old.Round(time.Millisecond)))
		}
	}
	return list
}
