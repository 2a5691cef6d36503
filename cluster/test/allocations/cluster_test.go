//go:build linux && !race

package allocations

import (
	"context"
	"fmt"
	"net"
	"path/filepath"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/hashicorp/raft-wal/fs"
	"github.com/hashicorp/raft-wal/types"

	"phonond/cluster/internal/group/storage"
	"phonond/cluster/test/clustertest"
)

const region = "solo"

// cluster is three nodes with the default log store.
type cluster struct {
	*clustertest.Cluster
	traffic traffic
	ports   map[string]*clientPort // by node
}

func newCluster(t *testing.T) *cluster {
	c := &cluster{Cluster: clustertest.New(t, clustertest.Region{Name: region, Nodes: 3}), ports: map[string]*clientPort{}}
	c.Network = func(n clustertest.Network) clustertest.Network { return network{n, c} }
	dir := t.TempDir()
	c.Storage = func(node, group string) (*storage.Storage, error) {
		config := storage.WALConfig{Log: c.Log(), Files: unsynced{fs.New()}}
		return storage.OpenWALWith(filepath.Join(dir, node, group), config)
	}
	return c
}

// start starts the nodes, stores what the operations need, and returns the leader's port.
func (c *cluster) start(t *testing.T) *clientPort {
	c.StartAll()
	time.Sleep(10 * time.Second) // virtual time in which the nodes finish setting up the cluster
	leader := c.ports[c.Leader(region)]
	// WAIT keeps a follower from becoming the spare, whose batches would wait for virtual time.
	steps := []step{{newRequest(":2", "WAIT", "2", "0")}, {newRequest("$40", "SCRIPT", "LOAD", release)}}
	for i := 0; i < keys; {
		args := []string{"MSET"}
		for end := i + 1000; i < end; i++ {
			args = append(args, fmt.Sprint("n", i), "0")
		}
		steps = append(steps, step{newRequest("+OK", args...)})
	}
	l := newLoad(t, leader, 1)
	defer l.close()
	l.run(steps)
	// A follower that lags would skip its share of the measurement. It learns of a commit with the next entry.
	for _, filled := c.applied(); ; {
		if least, _ := c.applied(); least >= filled {
			return leader
		}
		l.run([]step{{newRequest("+OK", "SET", "n0", "0")}})
	}
}

// applied returns the lowest and the highest applied index among the replicas of the data group.
func (c *cluster) applied() (least, most uint64) {
	var all []uint64
	for _, name := range c.Names() {
		for _, s := range c.Node(name).Statuses() {
			if s.Group == region {
				all = append(all, s.Applied)
			}
		}
	}
	return slices.Min(all), slices.Max(all)
}

// network gives a node a [clientPort], and records its traffic with the other nodes.
type network struct {
	clustertest.Network
	cluster *cluster
}

func (n network) Listen(addr string) (net.Listener, error) {
	l, err := n.Network.Listen(addr)
	if err != nil {
		return nil, err
	}
	if node, port, _ := net.SplitHostPort(addr); port == strconv.Itoa(clustertest.RESPPort) {
		n.cluster.ports[node] = newClientPort(l)
		return n.cluster.ports[node], nil
	}
	return recordedListener{l, &n.cluster.traffic}, nil
}

func (n network) Dial(ctx context.Context, addr string) (net.Conn, error) {
	c, err := n.Network.Dial(ctx, addr)
	if err != nil {
		return nil, err
	}
	return recordedConn{c, &n.cluster.traffic}, nil
}

// unsynced is a file system that does not wait for the disk.
type unsynced struct{ types.VFS }

func (u unsynced) Create(dir, name string, size uint64) (types.WritableFile, error) {
	f, err := u.VFS.Create(dir, name, size)
	return unsyncedFile{f}, err
}

type unsyncedFile struct{ types.WritableFile }

func (unsyncedFile) Sync() error { return nil }
