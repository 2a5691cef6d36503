package transfer

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"phonond/redisproto/externalredis"
)

// This file finds gaps: data that a copy lacks, but that cannot be counted in keys.

// addGap records a gap. The keys that can be read are still copied.
func (c *Copier) addGap(format string, args ...any) {
	if gap := fmt.Sprintf(format, args...); !slices.Contains(c.gaps, gap) {
		c.gaps = append(c.gaps, gap)
	}
}

// refuseStale refuses a source that may lack recent writes, unless that is allowed. Its outdated and deleted keys
// would outlast a later import from a better source.
func (c *Copier) refuseStale(why, advice string) error {
	if !c.o.AllowStale {
		return fmt.Errorf("nothing was copied from %s: %s: %s; --allow-partial imports it as it is",
			c.o.From.Name, why, advice)
	}
	c.addGap("%s", why)
	return nil
}

const gapReplica = "the replica is not synchronized with its master"

func (m *endpoint) unsynchronized() bool { return m.info["master_link_status"] == "down" }

// findServerGaps checks a server before it is copied.
func (c *Copier) findServerGaps(ctx context.Context, m *endpoint) error {
	switch {
	case m.phonond:
		return c.retry(ctx, func() error { return m.countKeys(ctx) })
	case m.info["loading"] == "1":
		return fmt.Errorf("nothing was copied: %s is still loading its data: try again when it has finished", m.Name)
	case m.databases == nil:
		return fmt.Errorf(
			"nothing was copied: %s does not list its databases in INFO: if it is a proxy, name the Redis behind it",
			m.Name)
	case m.unsynchronized():
		if err := c.refuseStale(gapReplica, "wait until it is, or import from the master"); err != nil {
			return err
		}
	}

	indexes, err := m.db(0).FT_List(ctx).Result()
	if err != nil && !externalredis.IsReply(err) {
		return err
	}
	if len(indexes) > 0 {
		c.addGap("the search indexes %q are not copied", indexes)
	}

	if !m.cluster {
		return nil
	}
	nodes, err := m.db(0).ClusterNodes(ctx).Result()
	others := otherMasters(nodes)
	if err != nil {
		others = []string{"CLUSTER NODES failed: " + err.Error()}
	}
	if len(others) > 0 {
		c.addGap("the source is one shard of a Redis Cluster: also import from the other masters (%s)",
			strings.Join(others, ", "))
	}
	return nil
}

// otherMasters returns the addresses of the other nodes that have slots in a reply to CLUSTER NODES.
func otherMasters(nodes string) (addrs []string) {
	const ( // the columns of a line
		address   = 1
		flags     = 2
		firstSlot = 8
	)
	for line := range strings.Lines(nodes) {
		if f := strings.Fields(line); len(f) > firstSlot && !strings.Contains(f[flags], "myself") {
			addr, _, _ := strings.Cut(f[address], "@")
			addrs = append(addrs, addr)
		}
	}
	slices.Sort(addrs)
	return addrs
}

// findLateGaps checks a server after it was copied, for changes that the comparison cannot see.
func (c *Copier) findLateGaps(ctx context.Context, m *endpoint) error {
	before := m.databases
	if err := c.retry(ctx, func() error { return m.readInfo(ctx) }); err != nil {
		return fmt.Errorf("cannot check the source after the copy: %w", err)
	}
	if m.unsynchronized() {
		c.addGap(gapReplica)
	}
	for _, db := range slices.Sorted(maps.Keys(m.databases)) {
		if _, known := before[db]; !known && c.wantedDB(db) {
			c.addGap("database %d got its first keys during the copy: stop the writers, and run the command again", db)
		}
	}
	return nil
}
