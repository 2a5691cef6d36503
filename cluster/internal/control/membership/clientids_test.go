package membership

import (
	"fmt"
	"testing"

	"phonond/fsm/system"
)

func TestClientIDPrefixesAreUniquePerNode(t *testing.T) {
	var nodes []system.Node
	for i := range 2000 { // enough to cause hash collisions
		nodes = append(nodes, system.Node{ID: fmt.Sprint("n", i)})
	}
	seen := map[int64]string{}
	for _, n := range nodes {
		number := ClientIDPrefix(nodes, n.ID)
		if other := seen[number]; other != "" {
			t.Fatalf("%s and %s share the prefix %d", other, n.ID, number)
		}
		seen[number] = n.ID
	}
	if ClientIDPrefix(nil, "n0") != ClientIDPrefix(nodes, "n0") {
		t.Error("the first node's prefix changes when it joins its cluster")
	}
}
