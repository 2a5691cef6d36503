package membership

import (
	"hash/fnv"

	"phonond/fsm/system"
	"phonond/redisproto"
)

// ClientIDPrefix returns the node's unique number, which forms the high bits of its client ids. It is a hash of
// the node id, so it is available before the node joins. On a collision, the node listed later takes the next
// free number.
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
