package clustertest

import (
	"bytes"
	"sync"

	"github.com/hashicorp/raft"

	"phonond/cluster/internal/group/storage"
	"phonond/cluster/internal/placement"
	"phonond/cluster/internal/route"
)

// This file serves the tests of phononctl, which cannot import the node's packages.

// Goal is a survival goal.
type Goal = placement.Goal

// SameSlot reports whether two keys are in one slot, whatever the placement.
func SameSlot(a, b string) bool { return bytes.Equal(route.Tag([]byte(a)), route.Tag([]byte(b))) }

// WrapLogs gives every replica an in-memory log, wrapped once by wrap. It sets [Cluster.Storage].
func (c *Cluster) WrapLogs(wrap func(group string, log raft.LogStore) raft.LogStore) {
	var mu sync.Mutex
	disks := map[string]*storage.Storage{}
	c.Storage = func(node, dir string) (*storage.Storage, error) {
		group, _, err := placement.ParseReplicaDir(dir)
		mu.Lock()
		defer mu.Unlock()
		path := node + "/" + dir
		if disks[path] == nil {
			disks[path] = storage.Memory()
			disks[path].Logs = wrap(group, disks[path].Logs)
		}
		return disks[path], err
	}
}
