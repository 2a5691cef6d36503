package chaos

import (
	"context"
	"time"

	"phonond/scripts/harness/netns"
)

type direction = netns.Direction

// networkFaults affect the links between nodes. Clients still reach every node whose interface is up.
var networkFaults = []*nemesis{
	{
		name:  "link-down",
		what:  "the interface of a node goes down",
		needs: privileges,
		run: func(ctx context.Context, s *injection) error {
			return s.linkDown(ctx, s.anyNode(), 2*time.Second, 30*time.Second)
		},
	},
	{
		name:  "link-flaps",
		what:  "the interface of a leader flaps",
		needs: privileges,
		run: func(ctx context.Context, s *injection) error {
			k, _ := s.leader()
			for range 3 + s.rng.IntN(5) {
				if err := s.linkDown(ctx, k, 300*time.Millisecond, 4*time.Second); err != nil {
					return err
				}
				s.hold(ctx, 300*time.Millisecond, 4*time.Second)
			}
			return nil
		},
	},
	{
		name:  "halves",
		what:  "a random two-way partition",
		needs: twoNodes,
		run: func(ctx context.Context, s *injection) error {
			list := s.some(len(s.supervisors))
			at := 1 + s.rng.IntN(len(list)-1)
			return s.partition(ctx, list[:at], list[at:])
		},
	},
	{
		name:  "region-cut",
		what:  "a region is partitioned",
		needs: twoRegions,
		run: func(ctx context.Context, s *injection) error {
			in, out := s.anyRegion()
			return s.partition(ctx, in, out)
		},
	},
	{
		name:  "isolate-leader",
		what:  "a leader is partitioned from all other nodes",
		needs: twoNodes,
		run: func(ctx context.Context, s *injection) error {
			k, _ := s.leader()
			return s.partition(ctx, []*supervisor{k}, s.others(k))
		},
	},
	{
		name:  "bridge",
		what:  "a two-way partition, with one node that reaches both sides",
		needs: twoNodes,
		run: func(ctx context.Context, s *injection) error {
			list := s.some(len(s.supervisors))
			if len(list) < 3 {
				return s.partition(ctx, list[:1], list[1:])
			}
			at := 2 + s.rng.IntN(len(list)-2)
			s.logf("%s reaches both sides", list[0].node.ID)
			return s.partition(ctx, list[1:at], list[at:])
		},
	},
	{
		name:  "one-way",
		what:  "packets from some nodes to one node, usually a leader, are dropped",
		needs: twoNodes,
		run: func(ctx context.Context, s *injection) error {
			k, _ := s.leader()
			if s.rng.IntN(3) == 0 {
				k = s.anyNode()
			}
			from := s.others(k)
			from = from[:1+s.rng.IntN(len(from))]
			s.logf("drop packets to %s from %s", k.node.ID, names(from))
			return s.dropPackets(ctx, between(from, []*supervisor{k}))
		},
	},
	{
		name:  "mute",
		what:  "packets from one node, usually a leader, to some others are dropped",
		needs: twoNodes,
		run: func(ctx context.Context, s *injection) error {
			k, _ := s.leader()
			if s.rng.IntN(3) == 0 {
				k = s.anyNode()
			}
			to := s.others(k)
			to = to[:1+s.rng.IntN(len(to))]
			s.logf("drop packets to %s from %s", names(to), k.node.ID)
			return s.dropPackets(ctx, between([]*supervisor{k}, to))
		},
	},
}

// others returns all nodes except the given one, in random order.
func (s *injection) others(not *supervisor) (list []*supervisor) {
	for _, k := range s.some(len(s.supervisors)) {
		if k != not {
			list = append(list, k)
		}
	}
	return list
}

// between returns the directed links from every node of the first list to every node of the second.
func between(from, to []*supervisor) (list []direction) {
	for _, a := range from {
		for _, b := range to {
			list = append(list, direction{a.node.ID, b.node.ID})
		}
	}
	return list
}

// partition partitions two sets of nodes for a while.
func (s *injection) partition(ctx context.Context, a, b []*supervisor) error {
	s.logf("partition %s from %s", names(a), names(b))
	return s.dropPackets(ctx, append(between(a, b), between(b, a)...))
}

// dropPackets drops all packets in the listed directions for a while.
func (s *injection) dropPackets(ctx context.Context, list []direction) (err error) {
	s.health.drop(list, 1)
	if err := s.network.Drop(list); err != nil {
		return err
	}
	defer func() {
		err = s.network.Restore(list)
		s.health.drop(list, -1)
	}()
	s.hold(ctx, 2*time.Second, 40*time.Second)
	return nil
}

// linkDown takes a node's interface down for a while.
func (s *injection) linkDown(ctx context.Context, k *supervisor, least, most time.Duration) (err error) {
	s.logf("link of %s down", k.node.ID)
	s.health.impair(k.node.ID, disconnected)
	s.clients.window.linkDown(k.node.ID)
	if err := s.network.Link(k.node.ID, false); err != nil {
		return err
	}
	defer func() {
		err = s.network.Link(k.node.ID, true)
		s.health.recover(k.node.ID, disconnected)
	}()
	s.hold(ctx, least, most)
	return nil
}
