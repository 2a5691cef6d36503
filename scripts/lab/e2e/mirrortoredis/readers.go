package mirrortoredis

import (
	"context"
	"fmt"
	"reflect"
	"strconv"
	"strings"

	"phonond/scripts/harness/proctest"
)

// uses lists a write to the cluster, in which # stands for a number, and a read that the mirror must answer alike.
var uses = []struct{ write, read string }{
	{"PFADD visitors.sparse #", "PFCOUNT visitors.sparse"},
	{"PFADD visitors.dense #", "PFCOUNT visitors.dense"},
	{"APPEND text.1 #", "GET text.1"},
	{"SETBIT bits.1 # 1", "BITCOUNT bits.1"},
	{"LPUSH list.1 #", "SORT_RO list.1"},
	{"SADD set.1 #", "SORT_RO set.1"},
	{"HINCRBY hash.1 sum #", "HGETALL hash.1"},
	{"ZADD ranks.1 #.5 #", "ZRANGE ranks.1 0 -1 WITHSCORES"},
	{"GEOADD places.1 # 10 #", "GEOSEARCH places.1 FROMLONLAT 0 10 BYRADIUS 900 km ASC"},
	{"XADD events.1 #-1 n #", "XREAD STREAMS events.1 0"},
}

// runReaders reads from a mirror between writes. The reads must neither get outdated replies nor upset a verification.
func runReaders(ctx context.Context, l *harness) error {
	const rounds, denseElements = 20, 5000
	ctx, cancel := context.WithTimeout(ctx, catchUpTimeout)
	defer cancel()
	node := l.Nodes()[0]
	fill := []string{"PFADD", "visitors.dense"}
	for i := range denseElements {
		fill = append(fill, fmt.Sprint("early", i))
	}
	if _, err := node.Call(fill...); err != nil {
		return err
	}
	for round := range rounds {
		for _, use := range uses {
			write := strings.Fields(strings.ReplaceAll(use.write, "#", strconv.Itoa(round)))
			if _, err := node.Call(write...); err != nil {
				return err
			}
		}
		for _, use := range uses {
			if err := l.awaitSameReply(ctx, strings.Fields(use.read)); err != nil {
				return err
			}
		}
	}
	l.logf("the mirror has answered %d reads like the cluster", rounds*len(uses))
	if err := l.verify(ctx); err != nil {
		return err
	}
	return l.checkClusterModeIsRefused(ctx)
}

// awaitSameReply waits until the first target, which has no prefix, answers a read like the cluster.
func (l *harness) awaitSameReply(ctx context.Context, read []string) error {
	reference := read
	if read[0] == "PFCOUNT" { // with two keys, the cluster caches no count for the mirror to copy
		reference = []string{read[0], read[1], read[1]}
	}
	want, err := l.Nodes()[0].Call(reference...)
	if err != nil {
		return err
	}
	return proctest.Until(ctx, func() error {
		got, err := proctest.Call(l.targets[0].redis.Addr, read...)
		if err == nil && !reflect.DeepEqual(got, want) {
			return fmt.Errorf("%q in the mirror = %v, want %v", read, got, want)
		}
		return err
	})
}

// checkClusterModeIsRefused restarts a target in cluster mode, which Redis and Valkey report differently.
func (l *harness) checkClusterModeIsRefused(ctx context.Context) error {
	t := l.targets[0]
	bus, err := proctest.FreeAddr()
	if err != nil {
		return err
	}
	if err := t.redis.Kill(); err != nil {
		return err
	}
	_, port, _ := strings.Cut(bus, ":")
	if err := t.redis.Start(ctx, "--cluster-enabled", "yes", "--cluster-port", port); err != nil {
		return err
	}
	return proctest.Until(ctx, func() error {
		list, err := l.statuses()
		for _, s := range list {
			if s.region == t.region && (s.state != "refused" || !strings.Contains(s.err, "Redis Cluster")) {
				return fmt.Errorf("%s does not refuse a server in cluster mode: %s, %q", s.node, s.state, s.err)
			}
		}
		return err
	})
}
