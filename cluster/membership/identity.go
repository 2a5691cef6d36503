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

	"phonond/cluster/storage"
	"phonond/cluster/storage/atomicfile"
)

// Identity says which node a data directory belongs to. It is written at the first start.
type Identity struct {
	Node   string `json:"node"`
	Region string `json:"region"`
	// Seat is a random mark of the data directory. A node with the same id and another mark has lost
	// its votes, and must not vote again.
	Seat string `json:"seat"`
	// Incarnation counts the starts.
	Incarnation uint64 `json:"incarnation"`
	// Groups are the directories of the replicas that the node has. If the log of one is missing, it must
	// not be replaced by an empty one: the node's votes were in it.
	Groups []string `json:"groups,omitempty"`
	// Promise is for how long the node's replicas may have promised not to vote when it stopped, in ms.
	Promise int64 `json:"promise,omitempty"`
	// Dropped are the directories of replicas that were removed.
	Dropped []string `json:"dropped,omitempty"`
}

// Add notes that the node has a replica, by its directory.
func (id *Identity) Add(dir string) {
	if !slices.Contains(id.Groups, dir) {
		id.Groups = append(id.Groups, dir)
	}
}

// Drop notes that a replica was removed, or must not be opened again.
func (id *Identity) Drop(dir string) {
	id.Groups = slices.DeleteFunc(id.Groups, func(g string) bool { return g == dir })
	id.Dropped = append(id.Dropped, dir)
}

// IdentityFile is the name of the file with the identity.
const IdentityFile = "node.json"

// LoadIdentity reads the node's identity, or makes one, and counts this start. The caller saves it.
func LoadIdentity(dir, node, region string) (Identity, error) {
	path := filepath.Join(dir, IdentityFile)
	id := Identity{Node: node, Region: region, Seat: randomHex(16)}
	if id.Node == "" {
		id.Node = region + "-" + randomHex(4)
	}
	err := readJSON(path, &id)
	switch {
	case errors.Is(err, os.ErrNotExist):
	case err != nil:
		return Identity{}, err
	case len(id.Groups) == 0 && !InCluster(dir): // it may have been refused because of a wrong name
		id.Node, id.Region = cmp.Or(node, id.Node), region
	default:
		if err := id.check(path, node, region); err != nil {
			return Identity{}, err
		}
	}
	id.Incarnation++
	return id, nil
}

// check returns an error if the data directory of this identity belongs to another node than the configuration.
func (id *Identity) check(path, node, region string) error {
	switch {
	case node != "" && id.Node != node:
		return fmt.Errorf("%s is of node %q, the configuration says %q: a node's id is for ever. If the directories of two nodes were exchanged, give each node its own again; a new node needs an empty one", path, id.Node, node)
	case id.Region != region:
		return fmt.Errorf("%s is of a node in region %q, the configuration says %q: a node cannot move between regions. If the directories of two nodes were exchanged, give each node its own again", path, id.Region, region)
	}
	return nil
}

// CheckIdentity returns an error if a node would not start because its data directory is that of another one. It changes nothing.
func CheckIdentity(dir, node, region string) error {
	var id Identity
	path := filepath.Join(dir, IdentityFile)
	switch err := readJSON(path, &id); {
	case errors.Is(err, os.ErrNotExist), errors.Is(err, os.ErrPermission): // the operator may not be the user of the node
		return nil
	case err != nil:
		return err
	case len(id.Groups) == 0 && !InCluster(dir): // the node would take another name
		return nil
	}
	return id.check(path, node, region)
}

// InCluster reports whether a data directory says which cluster its node belongs to.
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

// readJSON reads a file of the data directory. Its error names the file, and says what to do if it is
// damaged.
func readJSON(path string, v any) error {
	b, err := atomicfile.Read(path)
	if err != nil {
		return err
	}
	if err := json.Unmarshal(b, v); err != nil {
		return fmt.Errorf("%s is damaged (%w): %s", path, err, storage.DamageAdvice)
	}
	return nil
}

// writeJSON replaces a file of the data directory.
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
