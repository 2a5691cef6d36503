package upgrade

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"phonond/redisproto/resp"
	"phonond/scripts/harness/proctest"
)

// mirroredPatterns select the keys of database 0 that are mirrored: those of [mirror.write], and the counters.
var mirroredPatterns = []string{"in-*:mirrored:*", "load*"}

// foreignKeys are another program's keys in the mirror's Redis, by database. The value of each is its name. Some match
// the default patterns, and some the mirror's patterns in a database that it does not copy.
var foreignKeys = map[string][]string{
	"0": {"session:1", "User.7", "download"},
	"1": {"load-balancer", "live:load-balancer", "phonon_Update.views.7"},
}

// mirror is the Redis of the first region's mirror. Nothing confirms a resync, so a mirror that asks for a
// confirmation never catches up.
type mirror struct {
	redis    *proctest.Redis
	dir      string
	topology topology
	writes   int // how often write was called

	mu   sync.Mutex
	kept []string // the copies that the Redis has had, and whose keys the cluster never deletes
}

// startMirror starts a Redis that holds the foreign keys.
func startMirror(ctx context.Context, t topology) (*mirror, error) {
	dir, err := os.MkdirTemp("", "phonond-upgrade-mirror-")
	if err != nil {
		return nil, err
	}
	redis, err := proctest.StartRedis(ctx, dir)
	if err != nil {
		return nil, errors.Join(err, os.RemoveAll(dir))
	}
	m := &mirror{redis: redis, dir: dir, topology: t}
	err = m.eachForeignKey(func(c *proctest.Conn, key string) error {
		_, err := c.Must("SET", key, key)
		return err
	})
	if err != nil {
		m.close()
		return nil, err
	}
	return m, nil
}

func (m *mirror) close() {
	m.redis.Kill()
	os.RemoveAll(m.dir)
}

// config returns the nodes' setting for the mirror.
func (m *mirror) config() string {
	return fmt.Sprintf("mirror:\n  %s: {addresses: [%q], prefix: %q, databases: {0: 0}, include: [\"%s\"]}\n",
		m.topology.regions[0].Name, m.redis.Addr, m.topology.mirrorPrefix, strings.Join(mirroredPatterns, `", "`))
}

// eachForeignKey calls f with each foreign key, and a connection to its database.
func (m *mirror) eachForeignKey(f func(c *proctest.Conn, key string) error) error {
	c, err := proctest.Dial(m.redis.Addr)
	if err != nil {
		return err
	}
	defer c.Close()
	for db, keys := range foreignKeys {
		if _, err := c.Must("SELECT", db); err != nil {
			return err
		}
		for _, key := range keys {
			if err := f(c, key); err != nil {
				return fmt.Errorf("the other program's key %s in database %s: %w", key, db, err)
			}
		}
	}
	return nil
}

// during runs f, and fails if meanwhile a copy is missing or a node refuses the Redis.
func (m *mirror) during(ctx context.Context, nodes []*proctest.Node, f func() error) error {
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	addrs := proctest.Addrs(nodes)
	var missing, refused error
	var wg sync.WaitGroup
	wg.Go(func() { missing = m.watchCopies(ctx) })
	wg.Go(func() { refused = watchStates(ctx, addrs) })
	err := f()
	stop()
	wg.Wait()
	return errors.Join(missing, refused, err)
}

// watchCopies polls the Redis until ctx is done, or a copy that it has had is missing.
func (m *mirror) watchCopies(ctx context.Context) error {
	c, err := proctest.Dial(m.redis.Addr)
	if err != nil {
		return err
	}
	defer c.Close()
	for proctest.Sleep(ctx, 10*time.Millisecond) {
		m.mu.Lock()
		kept := m.kept
		m.mu.Unlock()
		if len(kept) == 0 {
			continue
		}
		v, err := c.Must(append([]string{"EXISTS"}, kept...)...)
		if err != nil {
			return err
		}
		if missing := len(kept) - int(v.Int); missing > 0 {
			return fmt.Errorf("at %s, the mirror lacked %d of the %d copies that it had",
				time.Now().Format(time.StampMilli), missing, len(kept))
		}
	}
	return nil
}

// watchStates polls the nodes in turn until ctx is done, or one reports that it refuses the Redis.
func watchStates(ctx context.Context, addrs []string) error {
	for i := 0; proctest.Sleep(ctx, 200*time.Millisecond); i++ {
		v, _ := proctest.Call(addrs[i%len(addrs)], "PHONON.MIRROR", "STATUS") // the node may be restarting
		for _, s := range v.Elems {
			if s.Field("state").Str == "refused" {
				return fmt.Errorf("node %s refused the mirror's Redis: %s", s.Field("node").Str, s.Field("error").Str)
			}
		}
	}
	return nil
}

// check changes mirrored keys through a node, and waits until the mirror is ok and equals the cluster. The foreign keys
// must be unchanged.
func (m *mirror) check(ctx context.Context, n *proctest.Node) error {
	if err := m.write(n); err != nil {
		return err
	}
	var copies map[string]string
	err := proctest.Within(ctx, stepTime, func() error {
		if err := m.checkStates(n); err != nil {
			return err
		}
		want, err := readMirrored(n.RESP, "")
		if err != nil {
			return err
		}
		if copies, err = readMirrored(m.redis.Addr, m.topology.mirrorPrefix); err != nil {
			return err
		}
		return compareCopies(copies, want)
	})
	if err != nil {
		return fmt.Errorf("the mirror has not caught up: %w", err)
	}

	var kept []string
	for key := range copies {
		if !strings.Contains(key, transientKey) {
			kept = append(kept, m.topology.mirrorPrefix+key)
		}
	}
	m.mu.Lock()
	m.kept = kept
	m.mu.Unlock()
	return m.eachForeignKey(func(c *proctest.Conn, key string) error {
		v, err := c.Must("GET", key)
		if err == nil && v.Str != key {
			err = errors.New("it was deleted or changed")
		}
		return err
	})
}

// transientKey is in the names of the mirrored keys that the cluster deletes again.
const transientKey = "transient"

// write adds, changes and deletes a mirrored key in each group.
func (m *mirror) write(n *proctest.Node) error {
	before, now := strconv.Itoa(m.writes), strconv.Itoa(m.writes+1)
	m.writes++
	for _, group := range m.topology.groups() {
		key := prefixOf(group) + "mirrored:"
		for _, command := range [][]string{
			{"SET", key + now, now},
			{"HSET", key + "hash", now, now},
			{"SET", key + transientKey + now, now},
			{"DEL", key + transientKey + before},
		} {
			if _, err := n.Call(command...); err != nil {
				return err
			}
		}
	}
	return nil
}

// checkStates returns an error unless each group has a writer whose state is ok.
func (m *mirror) checkStates(n *proctest.Node) error {
	v, err := n.Call("PHONON.MIRROR", "STATUS")
	if err != nil {
		return err
	}
	for _, group := range m.topology.groups() {
		writesOK := func(s resp.Value) bool {
			return s.Field("group").Str == group && s.Field("role").Str == "writer" && s.Field("state").Str == "ok"
		}
		if !slices.ContainsFunc(v.Elems, writesOK) {
			return fmt.Errorf("group %s has no writer whose state is ok: %+v", group, v)
		}
	}
	return nil
}

// readMirrored reads the strings and hashes that match the mirror's patterns after a prefix, which the result omits.
func readMirrored(addr, prefix string) (map[string]string, error) {
	c, err := proctest.Dial(addr)
	if err != nil {
		return nil, err
	}
	defer c.Close()
	values := map[string]string{}
	for _, pattern := range mirroredPatterns {
		keys, err := c.Must("KEYS", prefix+pattern)
		if err != nil {
			return nil, err
		}
		for _, key := range keys.Elems {
			if values[strings.TrimPrefix(key.Str, prefix)], err = readValue(c, key.Str); err != nil {
				return nil, err
			}
		}
	}
	return values, nil
}

// readValue returns a string, or the sorted fields of a hash.
func readValue(c *proctest.Conn, key string) (string, error) {
	if !strings.HasSuffix(key, ":hash") {
		v, err := c.Must("GET", key)
		return v.Str, err
	}
	v, err := c.Must("HGETALL", key)
	fields := map[string]string{}
	for pair := range slices.Chunk(v.Elems, 2) {
		fields[pair[0].Str] = pair[1].Str
	}
	return fmt.Sprint(fields), err // fmt sorts a map's keys
}

// compareCopies describes the first difference between the copies and the cluster's keys.
func compareCopies(copies, want map[string]string) error {
	if len(want) == 0 {
		return errors.New("the cluster lists no mirrored keys")
	}
	for _, key := range slices.Sorted(maps.Keys(want)) {
		if got, ok := copies[key]; !ok || got != want[key] {
			return fmt.Errorf("the copy of %s is %q, want %q", key, got, want[key])
		}
	}
	if extra := len(copies) - len(want); extra > 0 {
		return fmt.Errorf("the mirror has %d copies of keys that the cluster lacks", extra)
	}
	return nil
}

// checkMirror is [mirror.check] through the first node.
func (r *rolling) checkMirror(ctx context.Context) error {
	return r.mirror.check(ctx, r.cluster.Nodes()[0])
}

// upgradeWithMirror upgrades the cluster while it watches the mirror.
func (r *rolling) upgradeWithMirror(ctx context.Context) error {
	nodes := r.cluster.Nodes()
	return r.mirror.during(ctx, nodes, func() error {
		if err := r.upgrade(ctx); err != nil {
			return err
		}
		if err := r.checkMirror(ctx); err != nil {
			return err
		}
		fmt.Printf("%d nodes: the mirror has kept %d copies, and the other program's keys\n",
			len(nodes), len(r.mirror.kept))
		return nil
	})
}
