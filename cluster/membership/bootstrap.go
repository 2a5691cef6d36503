package membership

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"phonond/cluster/transport"
	"phonond/fsm/system"
)

const genesisFile = "cluster.json"

// askEvery is how often a node without a cluster asks the others for one, and sayEvery how often it
// logs which nodes are missing.
const (
	askEvery = 200 * time.Millisecond
	sayEvery = 10 * time.Second
)

// Find returns the genesis and the id of this node's cluster.
func (m *Membership) Find(ctx context.Context) (*Genesis, transport.ClusterID, error) {
	g, err := m.findCluster(ctx)
	if err != nil {
		return nil, transport.ClusterID{}, err
	}
	id, err := g.clusterID()
	if err != nil {
		return nil, id, err
	}
	if seat := g.State.Node(m.Self().ID); seat == nil || seat.Identity != m.Self().Identity {
		return nil, id, fmt.Errorf("%s describes a cluster that this node does not belong to: the files in the data directory come from two directories", genesisFile)
	}
	return g, id, nil
}

// Enter makes this node answer as one of the cluster.
func (m *Membership) Enter(g *Genesis) {
	for _, node := range g.State.Nodes {
		m.Learn(node)
	}
	m.Genesis.Store(g)
}

// findCluster returns the genesis of this node's cluster. It takes it from the data directory, or from
// another node. If no node has one, the nodes make a cluster as soon as all configured nodes answer.
// Until then it waits, or until ctx ends.
func (m *Membership) findCluster(ctx context.Context) (*Genesis, error) {
	path := filepath.Join(m.Config.DataDir, genesisFile)
	g := new(Genesis)
	switch err := readJSON(path, g); {
	case err == nil:
		if _, err := system.Decode(g.State.Encode()); err != nil {
			return nil, fmt.Errorf("%s: %w", path, err)
		}
		if name := m.Config.Cluster.Name; name != g.State.Name {
			return nil, fmt.Errorf("%s is of cluster %q, cluster.name says %q: a cluster keeps its name", path, g.State.Name, name)
		}
		return g, nil
	case !errors.Is(err, os.ErrNotExist):
		return nil, err
	}
	var said time.Time
	for {
		answers, missing := m.greetAll(ctx)
		g, err := m.decide(answers, missing)
		if err != nil {
			return nil, err
		}
		if g != nil {
			return g, writeJSON(path, g)
		}
		waits := reasons(answers)
		m.Waits.Store(&waits)
		if time.Since(said) > sayEvery {
			said = time.Now()
			if len(waits) > 0 {
				m.Log.Info("the cluster has not given this node a seat yet", "reasons", waits)
			} else if len(missing) > 0 {
				m.Log.Info("waiting for the nodes that the cluster is to be made of; to join one that is running, regions has to list a node that is up", "missing", missing)
			}
		}
		select {
		case <-ctx.Done():
			return nil, ctx.Err()
		case <-time.After(askEvery):
		}
	}
}

// whyMissing returns what is known of the reason why a node did not answer: " (reason)", or "".
func (m *Membership) whyMissing(err error) string {
	text := err.Error()
	switch {
	case strings.Contains(text, "tls: ") || strings.Contains(text, "x509: "):
		return " (" + text + ": compare cluster.tls and the certificates of the two nodes)"
	case m.Mux.Plain() && (errors.Is(err, io.EOF) || errors.Is(err, syscall.ECONNRESET)):
		return " (it closes the connection: if it has cluster.tls, this node needs that, too)"
	}
	return ""
}

// greetAll asks all configured nodes in parallel. missing has the addresses that did not answer.
func (m *Membership) greetAll(ctx context.Context) (answers []hello, missing []string) {
	var wg sync.WaitGroup
	var mu sync.Mutex
	for _, r := range m.Config.Regions {
		for _, addr := range r.Hosts {
			wg.Go(func() {
				h, err := m.Greet(ctx, addr)
				mu.Lock()
				defer mu.Unlock()
				switch {
				case err != nil:
					missing = append(missing, addr+m.whyMissing(err))
				case h.Node.Region != r.Name:
					answers = append(answers, hello{Refused: fmt.Sprintf("%s is listed in region %s, but its node %s is in region %s", addr, r.Name, h.Node.ID, h.Node.Region)})
				default:
					answers = append(answers, h)
				}
			})
		}
	}
	wg.Wait()
	slices.Sort(missing)
	return answers, missing
}

// reasons says why this node has to wait for a seat in a cluster that exists.
func reasons(answers []hello) (waits []string) {
	for _, a := range answers {
		if a.Wait != "" {
			waits = append(waits, fmt.Sprintf("node %s: %s", a.Node.ID, a.Wait))
		}
	}
	return waits
}

// decide returns the cluster that follows from the answers, or nil if the node has to ask again.
func (m *Membership) decide(answers []hello, missing []string) (*Genesis, error) {
	nodes, features := map[string]system.Node{}, cmp.Or(m.Level, system.Features)
	for _, a := range answers {
		if a.Refused != "" {
			return nil, fmt.Errorf("%w: %s", errRefused, a.Refused)
		}
		if a.Wait != "" {
			continue
		}
		if a.Genesis != nil {
			if _, err := system.Decode(a.Genesis.State.Encode()); err != nil {
				return nil, fmt.Errorf("node %s has a damaged description of the cluster: %w", a.Node.ID, err)
			}
			return a.Genesis, nil
		}
		if other, ok := nodes[a.Node.ID]; ok && other != a.Node {
			return nil, fmt.Errorf("%w: two nodes have the id %s", errRefused, a.Node.ID)
		}
		nodes[a.Node.ID], features = a.Node, min(features, a.Features)
	}
	if len(missing) > 0 || len(reasons(answers)) > 0 {
		return nil, nil
	}
	if _, ok := nodes[m.Self().ID]; !ok {
		return nil, fmt.Errorf("%w: none of the configured regions lists this node, whose address is %s", errRefused, m.Self().ClusterAddr)
	}
	list := make([]system.Node, 0, len(nodes))
	for _, node := range nodes {
		list = append(list, node)
	}
	slices.SortFunc(list, func(a, b system.Node) int { return cmp.Compare(a.ID, b.ID) })
	if list[0].ID != m.Self().ID {
		return nil, nil // the first node makes the cluster; this node gets it with the answer to a later hello
	}
	g, warnings, err := Make(m.Config, list, m.Users)
	if err != nil {
		return nil, err
	}
	for _, w := range warnings {
		m.Log.Warn(w)
	}
	m.Log.Info("cluster made", "name", g.State.Name, "id", g.State.ID, "nodes", len(list), "goal", g.State.Goal)
	g.State.Features = max(g.State.Features, features) // else clients would get [resp.ErrVersionGated] for the first seconds
	return g, nil
}
