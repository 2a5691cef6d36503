package membership

import (
	"hash/fnv"

	"phonond/fsm/system"
	"phonond/redisproto"
)

// ClientIDPrefix returns a number for a node that no other has. It follows from the node's id, so that the node has it before it finds
// its cluster. If two nodes would have the same number, the later one gets the next that is free.
func ClientIDPrefix(nodes []system.Node, id string) int64 {
	taken := map[int64]bool{}
	number := func(id string) int64 {
		h := fnv.New64a()
		h.Write([]byte(id))
		i := int64(h.Sum64() % redisproto.NodeNumbers)
		for taken[i] {
			i = (i + 1) % redisproto.NodeNumbers
		}
		taken[i] = true
		return i
	}
	for i := range nodes {
		if here := number(nodes[i].ID); nodes[i].ID == id {
			return here
		}
	}
	return number(id)
}
