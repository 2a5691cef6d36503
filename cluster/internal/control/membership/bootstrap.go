package membership

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"phonond/cluster/identity"
	"phonond/cluster/internal/tasks"
	"phonond/fsm/system"
	"phonond/redisproto/feature"
)

const genesisFile = "cluster.json"

// joinRetryInterval is how often a node without a cluster greets the others, and joinLogInterval how often it
// logs what it is waiting for.
const (
	joinRetryInterval = 200 * time.Millisecond
	joinLogInterval   = 10 * time.Second
)

// Find joins or bootstraps this node's cluster, and returns its bootstrap record and id.
func (m *Membership) Find(ctx context.Context) (*Genesis, identity.ClusterID, error) {
	g, err := m.findCluster(ctx)
	if err != nil {
		return nil, identity.ClusterID{}, err
	}
	id, err := g.clusterID()
	if err != nil {
		return nil, id, err
	}
	if !isMember(&g.State, m.Self()) {
		return nil, id, fmt.Errorf("%s describes a cluster that this node does not belong to: the data directory mixes files from two different directories",
			genesisFile)
	}
	return g, id, nil
}

// Enter makes this node answer other nodes' hello handshakes as a member of the cluster.
func (m *Membership) Enter(g *Genesis) {
	for _, node := range g.State.Nodes {
		m.Learn(node)
	}
	m.Genesis.Store(g)
}

// findCluster returns the cluster's bootstrap record, from the data directory or from another node. If no node
// has one, the nodes bootstrap a cluster as soon as all configured nodes respond. It blocks until then, or
// until ctx is done.
func (m *Membership) findCluster(ctx context.Context) (*Genesis, error) {
	path := filepath.Join(m.Config.DataDir, genesisFile)
	g := new(Genesis)
	switch err := readJSON(path, g); {
	case err == nil:
		if _, err := system.Decode(g.State.Encode()); err != nil {
			return nil, fmt.Errorf("%s: %w", path, err)
		}
		if name := m.Config.Cluster.Name; name != g.State.Name {
			return nil, fmt.Errorf("%s belongs to cluster %q, but cluster.name says %q: a cluster cannot be renamed",
				path, g.State.Name, name)
		}
		return g, nil
	case !errors.Is(err, os.ErrNotExist):
		return nil, err
	}
	return m.awaitCluster(ctx, path)
}

// awaitCluster greets the configured nodes until this one has joined or bootstrapped a cluster, and saves the bootstrap
// record at path.
func (m *Membership) awaitCluster(ctx context.Context, path string) (*Genesis, error) {
	var logged time.Time
	for {
		replies, missing, err := m.greetAll(ctx)
		if err != nil {
			return nil, err
		}
		g, err := m.decide(replies, missing)
		if err != nil {
			return nil, err
		}
		if g != nil {
			return g, writeJSON(path, g)
		}

		waits := waitReasons(replies)
		m.Waits.Store(&waits)
		if time.Since(logged) > joinLogInterval {
			logged = time.Now()
			if len(waits) > 0 {
				m.Log.Info("waiting to be admitted to the cluster", "reasons", waits)
			} else if len(missing) > 0 {
				m.Log.Info("waiting for all configured nodes to bootstrap the cluster; to join a running cluster, regions must list a node that is up",
					"missing", missing)
			}
		}
		if !tasks.Sleep(ctx, joinRetryInterval) {
			return nil, ctx.Err()
		}
	}
}

// whyMissing returns a hint about why a hello failed, as " (hint)", or "".
func (m *Membership) whyMissing(err error) string {
	text := err.Error()
	switch {
	case strings.Contains(text, "tls: ") || strings.Contains(text, "x509: "):
		return " (" + text + ": compare cluster.tls and the certificates of the two nodes)"
	case m.Mux.Get().Plain() && (errors.Is(err, io.EOF) || errors.Is(err, syscall.ECONNRESET)):
		return " (it closed the connection: if it has cluster.tls, this node needs it too)"
	}
	return ""
}

// greeting is a joining node's handshake with one configured address.
type greeting struct {
	region, addr string
	reply        hello
	err          error
}

// greetAll greets all configured nodes concurrently. missing lists the addresses that did not respond. It fails if this
// release must not join their cluster. Any node may admit this one, so it greets none until it has checked them all.
func (m *Membership) greetAll(ctx context.Context) (replies []hello, missing []string, err error) {
	var all []greeting
	for _, r := range m.Config.Regions {
		for _, addr := range r.Hosts {
			all = append(all, greeting{region: r.Name, addr: addr})
		}
	}
	all = tasks.Map(all, func(g greeting) greeting {
		g.reply, g.err = m.askBeforeJoining(ctx, g.addr)
		return g
	})
	for _, g := range all {
		if errors.Is(g.err, errTooOld) || errors.Is(g.err, ErrHeld) {
			return nil, nil, g.err
		}
	}

	all = tasks.Map(all, func(g greeting) greeting {
		if g.err == nil && g.reply.Wait == "" {
			g.reply, g.err = m.Greet(ctx, g.addr)
		}
		return g
	})
	for _, g := range all {
		switch {
		case g.err != nil:
			missing = append(missing, g.addr+m.whyMissing(g.err))
		case g.reply.Node.Region != g.region:
			why := fmt.Sprintf("%s is listed in region %s, but its node %s is in region %s",
				g.addr, g.region, g.reply.Node.ID, g.reply.Node.Region)
			replies = append(replies, hello{Rejected: why})
		default:
			replies = append(replies, g.reply)
		}
	}
	slices.Sort(missing)
	return replies, missing, nil
}

// waitReasons returns why an existing cluster has not admitted this node yet.
func waitReasons(replies []hello) (waits []string) {
	for _, a := range replies {
		if a.Wait != "" {
			waits = append(waits, fmt.Sprintf("node %s: %s", a.Node.ID, a.Wait))
		}
	}
	return waits
}

// decide returns the bootstrap record of the cluster to join or create, or nil to repeat the handshakes.
func (m *Membership) decide(replies []hello, missing []string) (*Genesis, error) {
	nodes := map[string]system.Node{}
	features := cmp.Or(m.Level, feature.Highest) // lowered to what all nodes support
	for _, a := range replies {
		if a.Rejected != "" {
			return nil, fmt.Errorf("%w: %s", errRejected, a.Rejected)
		}
		if a.Wait != "" {
			continue
		}
		if a.Genesis != nil {
			if _, err := system.Decode(a.Genesis.State.Encode()); err != nil {
				return nil, fmt.Errorf("node %s sent invalid cluster metadata: %w", a.Node.ID, err)
			}
			return a.Genesis, nil
		}
		if other, ok := nodes[a.Node.ID]; ok && other != a.Node {
			return nil, fmt.Errorf("%w: two nodes have the id %s", errRejected, a.Node.ID)
		}
		nodes[a.Node.ID] = a.Node
		features = min(features, a.Features)
	}

	if len(missing) > 0 || len(waitReasons(replies)) > 0 {
		return nil, nil
	}
	if _, ok := nodes[m.Self().ID]; !ok {
		return nil, fmt.Errorf("%w: none of the configured regions lists this node, whose address is %s",
			errRejected, m.Self().ClusterAddr)
	}
	list := slices.SortedFunc(maps.Values(nodes), func(a, b system.Node) int { return cmp.Compare(a.ID, b.ID) })
	if list[0].ID != m.Self().ID {
		return nil, nil // another node bootstraps the cluster; a later handshake will fetch its bootstrap record
	}

	g, warnings, err := Bootstrap(m.Config, list, m.Users.Get())
	if err != nil {
		return nil, err
	}
	for _, w := range warnings {
		m.Log.Warn(w)
	}
	m.Log.Info("bootstrapped cluster", "name", g.State.Name, "id", g.State.ID, "nodes", len(list), "goal", g.State.Goal)
	g.State.Features = features
	return g, nil
}
