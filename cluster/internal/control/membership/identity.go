package membership

import (
	"cmp"
	"crypto/rand"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"phonond/cluster/internal/group/storage"
	"phonond/cluster/shared/atomicfile"
)

// Identity is the member identity stored in a data directory: which node it belongs to, and which replicas it
// holds. It is created at the first start.
type Identity struct {
	Node   string `json:"node"`
	Region string `json:"region"`
	// Mark is a random value unique to the data directory. A node with the same id but a different mark has
	// lost its Raft state, and must not vote as the same member.
	Mark string `json:"seat"`
	// Incarnation counts the node's starts.
	Incarnation uint64 `json:"incarnation"`
	// ClusterAddr is the address that the node advertised at its last start. Releases up to 0.7.0 leave it empty.
	ClusterAddr string `json:"cluster_addr,omitempty"`
	// Groups lists the directories of the node's replicas. A listed replica whose log is missing must not be
	// recreated empty, because the log held the node's votes.
	Groups []string `json:"groups,omitempty"`
	// LeaseGrant is the longest leader lease, in ms, that the node's replicas may have granted before it
	// stopped.
	LeaseGrant int64 `json:"promise,omitempty"`
	// Dropped lists the directories of removed replicas.
	Dropped []string `json:"dropped,omitempty"`
	// Fenced lists those of Groups that must never again take part in their groups.
	Fenced []string `json:"fenced,omitempty"`
	// MixedLogStores is set if new replicas of the system group use raft-boltdb, and all others raft-wal.
	MixedLogStores bool `json:"mixed_log_stores,omitempty"`
	// UsersFile is a checksum of the rules in resp.users_file at the last start. Releases up to 0.7.0 leave it empty.
	UsersFile string `json:"users_file,omitempty"`
}

// Add records that the node has a replica in dir.
func (id *Identity) Add(dir string) {
	if !slices.Contains(id.Groups, dir) {
		id.Groups = append(id.Groups, dir)
	}
}

// Drop records that the replica in dir must never be opened again.
func (id *Identity) Drop(dir string) {
	id.Groups = slices.DeleteFunc(id.Groups, func(g string) bool { return g == dir })
	id.Fenced = slices.DeleteFunc(id.Fenced, func(g string) bool { return g == dir })
	id.Dropped = append(id.Dropped, dir)
}

// Fence records that the replica in dir is fenced.
func (id *Identity) Fence(dir string) {
	if !slices.Contains(id.Fenced, dir) {
		id.Fenced = append(id.Fenced, dir)
	}
}

// IdentityFile is the name of the file that stores the [Identity].
const IdentityFile = "node.json"

// LoadIdentity reads or creates the node's identity and increments its incarnation. The caller must save it.
func LoadIdentity(dir, node, region string) (Identity, error) {
	path := filepath.Join(dir, IdentityFile)
	id := Identity{Node: node, Region: region, Mark: randomHex(16)}
	if id.Node == "" {
		id.Node = region + "-" + randomHex(4)
	}
	err := readJSON(path, &id)
	switch {
	case errors.Is(err, os.ErrNotExist):
	case err != nil:
		return Identity{}, err
	case len(id.Groups) == 0 && !InCluster(dir):
		// Not a member yet: adopt the configured id, which may correct one that the cluster rejected.
		id.Node = cmp.Or(node, id.Node)
		id.Region = region
	default:
		if err := id.check(path, node, region); err != nil {
			return Identity{}, err
		}
	}
	id.Incarnation++
	return id, nil
}

// check returns an error if the identity does not match the configured node and region.
func (id *Identity) check(path, node, region string) error {
	switch {
	case node != "" && id.Node != node:
		return fmt.Errorf("%s belongs to node %q, but the configuration says %q: a node's id cannot change. If two nodes' directories were swapped, swap them back; a new node needs an empty one",
			path, id.Node, node)
	case id.Region != region:
		return fmt.Errorf("%s belongs to a node in region %q, but the configuration says %q: a node cannot move between regions. If two nodes' directories were swapped, swap them back",
			path, id.Region, region)
	}
	return nil
}

// CheckIdentity returns an error if the data directory belongs to a different node. It modifies nothing.
func CheckIdentity(dir, node, region string) error {
	var id Identity
	path := filepath.Join(dir, IdentityFile)
	switch err := readJSON(path, &id); {
	case errors.Is(err, os.ErrNotExist), errors.Is(err, os.ErrPermission):
		// The operator may not be the user that runs the node.
		return nil
	case err != nil:
		return err
	case len(id.Groups) == 0 && !InCluster(dir): // not a member yet, so the node would adopt the configured name
		return nil
	}
	return id.check(path, node, region)
}

// LastUsersFile returns [Identity.UsersFile] of a data directory. It returns "" if the identity cannot be read, which the
// node reports at startup.
func LastUsersFile(dir string) string {
	var id Identity
	_ = readJSON(filepath.Join(dir, IdentityFile), &id)
	return id.UsersFile
}

// InCluster reports whether a data directory belongs to a cluster.
func InCluster(dir string) bool {
	_, err := os.Stat(filepath.Join(dir, genesisFile))
	return err == nil
}

// Save writes the identity to the data directory.
func (id Identity) Save(dir string) error { return writeJSON(filepath.Join(dir, IdentityFile), id) }

func randomHex(n int) string {
	b := make([]byte, n)
	rand.Read(b) // never fails
	return hex.EncodeToString(b)
}

// readJSON reads a JSON file in the data directory. If the file is corrupt, the error names it and says what to
// do.
func readJSON(path string, v any) error {
	b, err := atomicfile.Read(path)
	if err != nil {
		return err
	}
	if err := json.Unmarshal(b, v); err != nil {
		return storage.Damaged(path, err)
	}
	return nil
}

// writeJSON atomically replaces a JSON file in the data directory.
func writeJSON(path string, v any) error {
	b, err := json.MarshalIndent(v, "", "  ")
	if err != nil {
		return err
	}
	if err := atomicfile.Replace(path, append(b, '\n')); err != nil {
		return fmt.Errorf("%s: %w", path, err)
	}
	return nil
}
