package mirrortoredis

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"phonond/redisproto/resp"
	"phonond/scripts/harness/netns"
	"phonond/scripts/harness/proctest"
)

// harness is a cluster with two nodes and one target redis-server in each region.
type harness struct {
	*proctest.Cluster
	targets []*target
	config  string // the nodes' mirror configuration
	began   time.Time
	dir     string // directory for temporary files
	groups  int    // number of data groups

	network  *netns.Network // the namespaces' network; nil if the nodes run on loopback
	password string         // the password with which clients authenticate
}

// regions is the topology of the clusters on loopback.
var regions = []proctest.Region{{Name: "east", Nodes: 2}, {Name: "west", Nodes: 2}}

// withHarness starts a cluster with mirrors, and calls use. The target of region west has remapped databases, a
// key prefix, and unrelated keys. If namespaces is set, there is a third region, and each node runs in its own
// network namespace. server is the program of the targets.
func withHarness(ctx context.Context, server string, namespaces bool, use func(*harness) error) (err error) {
	dir, err := os.MkdirTemp("", "phonond-mirror-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	l := &harness{
		dir: dir,
		targets: []*target{
			{region: "east"},
			{region: "west", prefix: "copies:", databases: map[int]int{0: 3, 1: 1, 2: 2, 5: 0, 6: 6}},
		},
	}
	o := proctest.Options{Regions: regions}
	var redisFlags []string
	if namespaces {
		l.network, err = netns.New()
		if err != nil {
			return err
		}
		defer func() { err = errors.Join(err, l.network.Close()) }()
		if o, err = l.inNamespaces(); err != nil {
			return err
		}
		l.targets = append(l.targets, &target{region: "north"})
		redisFlags = []string{"--bind", "127.0.0.1", l.network.Gateway(), "--protected-mode", "no"}
	}
	l.config = "default_placement: spread\nmirror:\n"
	for _, t := range l.targets {
		t.dir = filepath.Join(dir, t.region)
		if err := os.Mkdir(t.dir, 0o700); err != nil {
			return err
		}
		t.redis, err = proctest.StartRedisProgram(ctx, server, t.dir, redisFlags...)
		if err != nil {
			return err
		}
		defer func() { t.redis.Kill() }()
		if err := t.writeForeignKeys(); err != nil {
			return err
		}
		t.addr = t.redis.Addr
		if namespaces {
			t.addr = strings.Replace(t.addr, "127.0.0.1", l.network.Gateway(), 1)
		}
		l.config += t.config()
	}
	o.Config = l.config
	l.groups = len(o.Regions)
	return proctest.With(ctx, o, func(c *proctest.Cluster) error {
		l.Cluster = c
		l.began = time.Now()
		return use(l)
	})
}

// logf prints a line of progress with the time.
func (l *harness) logf(format string, args ...any) {
	fmt.Printf("%7.1fs  %s\n", time.Since(l.began).Seconds(), fmt.Sprintf(format, args...))
}

// status is one entry of PHONON.MIRROR STATUS: how far one node has copied one group to a mirror.
type status struct {
	region, node, group, role, state, writer, err string
	lag, lagMs, waiting, copied                   int64
}

// statuses returns PHONON.MIRROR STATUS from the first node that answers.
func (l *harness) statuses() (list []status, err error) {
	for _, n := range l.Nodes() {
		if !n.Running() {
			continue
		}
		var v resp.Value
		if v, err = n.Call("PHONON.MIRROR", "STATUS"); err != nil {
			continue
		}
		for _, e := range v.Elems {
			text := func(name string) string { return e.Field(name).Str }
			list = append(list, status{
				region:  text("region"),
				node:    text("node"),
				group:   text("group"),
				role:    text("role"),
				state:   text("state"),
				writer:  text("writer"),
				err:     text("error"),
				lag:     e.Field("lag_entries").Int,
				lagMs:   e.Field("lag_ms").Int,
				waiting: e.Field("waiting").Int,
				copied:  e.Field("copied").Int,
			})
		}
		return list, nil
	}
	return nil, errors.Join(errors.New("no node reports the status of the mirrors"), err)
}

// writer returns the node that copies a group's keys to a region's mirror.
func (l *harness) writer(region, group string) (*proctest.Node, error) {
	list, err := l.statuses()
	if err != nil {
		return nil, err
	}
	for _, s := range list {
		if s.region == region && s.group == group && s.role == "writer" {
			return l.Node(s.node), nil
		}
	}
	return nil, fmt.Errorf("there is no writer of %s for the target of %s", group, region)
}

// caughtUp waits until PHONON.MIRROR STATUS reports that every mirror has all changes.
func (l *harness) caughtUp(ctx context.Context) error {
	return proctest.Until(ctx, func() error {
		list, err := l.statuses()
		if err != nil {
			return err
		}
		writers := 0
		for _, s := range list {
			if s.role != "writer" {
				continue
			}
			writers++
			if s.state != "ok" || s.lag > 0 || s.waiting > 0 {
				return fmt.Errorf("writer %s of group %s for the mirror of %s: state %s, %d entries behind, %d keys pending; last error: %q",
					s.node, s.group, s.region, s.state, s.lag, s.waiting, s.err)
			}
		}
		if want := l.groups * len(l.targets); writers != want {
			return fmt.Errorf("there are %d writers, want %d: %+v", writers, want, list)
		}
		return nil
	})
}

// copied returns how many keys were copied since the nodes started.
func (l *harness) copied() (n int64, err error) {
	list, err := l.statuses()
	for _, s := range list {
		n += s.copied
	}
	return n, err
}

// catchUpTimeout is how long the mirrors may take to catch up, and how long a comparison may take.
const catchUpTimeout = 3 * time.Minute

// checkConverged waits until the mirrors have caught up, and compares every target with the cluster in two
// ways: with PHONON.MIRROR VERIFY, and independently, key by key.
func (l *harness) checkConverged(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, catchUpTimeout)
	defer cancel()
	began := time.Now()
	if _, err := l.AwaitConvergence(ctx); err != nil { // so that no command of unknown outcome is applied later
		return err
	}
	if err := l.caughtUp(ctx); err != nil {
		return err
	}
	l.logf("caught up in %v", time.Since(began).Round(time.Millisecond))
	return errors.Join(l.compare(), l.verify(ctx))
}

// maxShown is how many differences are printed.
const maxShown = 20

func (l *harness) readCluster() (keyspace, error) { return readAll(l.Nodes()[0].Addr(), l.password) }

// compare compares the keys with plain commands.
func (l *harness) compare() error {
	cluster, err := l.readCluster()
	if err != nil {
		return err
	}
	return l.compareWith(cluster)
}

// compareWith compares the targets with the given keys of the cluster.
func (l *harness) compareWith(cluster keyspace) error {
	var wrong []string
	for _, t := range l.targets {
		found, err := readAll(t.redis.Addr, "")
		if err != nil {
			return err
		}
		list := append(t.differences(cluster, found), t.changedForeignKeys(found)...)
		l.logf("the target of %s has %d keys, the cluster %d: %d differences", t.region, len(found), len(cluster), len(list))
		wrong = append(wrong, list...)
	}
	for _, text := range wrong[:min(len(wrong), maxShown)] {
		fmt.Println("  " + text)
	}
	if len(wrong) > 0 {
		return fmt.Errorf("%d differences between the cluster and its mirrors", len(wrong))
	}
	return nil
}

// verify runs PHONON.MIRROR VERIFY, and returns the differences as an error.
func (l *harness) verify(ctx context.Context) error {
	conn, err := l.Nodes()[0].Dial()
	if err != nil {
		return err
	}
	defer conn.Close()
	if err := proctest.Until(ctx, func() error { // retry, because the node that writes to the mirror may be changing
		_, err := conn.Must("PHONON.MIRROR", "VERIFY")
		return err
	}); err != nil {
		return err
	}
	var wrong []error
	err = proctest.Until(ctx, func() error {
		v, err := conn.Must("PHONON.MIRROR", "VERIFIED")
		if err != nil {
			return err
		}
		if len(v.Elems) == 0 {
			return errors.New("no comparison was started")
		}
		wrong = nil
		compared := int64(0)
		for _, e := range v.Elems {
			number := func(name string) int64 { return e.Field(name).Int }
			if number("running") != 0 {
				return fmt.Errorf("the comparison has not ended: %d of %d keys", number("compared"), number("keys"))
			}
			compared += number("compared")
			if bad := number("missing") + number("extra") + number("different") + number("ttl"); bad > 0 || e.Field("error").Str != "" {
				wrong = append(wrong, fmt.Errorf("%s reports %d differences in the copy for %s of group %s, such as %v; %s",
					e.Field("node").Str, bad, e.Field("region").Str, e.Field("group").Str, e.Field("examples").Elems,
					e.Field("error").Str))
			}
		}
		l.logf("PHONON.MIRROR VERIFY compared %d keys: %d groups differ", compared, len(wrong))
		return nil
	})
	return errors.Join(err, errors.Join(wrong...))
}
