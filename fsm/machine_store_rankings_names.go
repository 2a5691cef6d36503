package fsm

import (
	"hash/maphash"
	"math"
	"strings"

	"phonond/fsm/internal/holder"
	"phonond/fsm/internal/object"
)

// nameSet is a 64-bit Bloom filter of client names. In a ranking, it lets a search for one client skip 99 % of the
// entries without visiting their records. It differs between replicas, so no result may depend on it.
type nameSet uint64

// allNames stands for the names of a key with more than maxNames clients.
const allNames nameSet = math.MaxUint64

const maxNames = 16

var nameSeed = maphash.MakeSeed()

// nameSetOf returns the set of one name: three bits, each chosen by six bits of its hash.
func nameSetOf(name string) nameSet {
	if name == "" {
		return 0
	}
	h := maphash.String(nameSeed, name)
	return 1<<(h&63) | 1<<(h>>6&63) | 1<<(h>>12&63)
}

// senderNames returns the set of an address, and of the connection name that may follow it.
func senderNames(sender string) nameSet {
	addr, name, _ := strings.Cut(sender, " ")
	return nameSetOf(addr) | nameSetOf(name)
}

// mayMatch returns a test that holds for the names of every client that f selects, and for a few others.
func (f clientFilter) mayMatch() func(nameSet) bool {
	// The text may be a single name, or an address and a connection name, which a set holds separately. A Bloom filter
	// cannot find substrings, so without Exact both sets stay empty, and every entry passes.
	var whole, parts nameSet
	if f.Exact {
		whole, parts = nameSetOf(f.Text), senderNames(f.Text)
	}
	return func(s nameSet) bool { return s&whole == whole || s&parts == parts }
}

func namesOfHolder(h *holder.Holder) nameSet {
	return nameSetOf(h.Owner) | nameSetOf(h.Session()) | senderNames(h.Client())
}

// holderNames returns the names of a lock's holders, or of the processes in a node list.
func (e *record) holderNames() (names nameSet) {
	if e.lock() == nil && e.IsString() {
		h := e.plainHolder()
		return namesOfHolder(&h)
	}
	if processes, ok := e.Object().(object.Hash); ok {
		if processes.Len() > maxNames {
			return allNames
		}
		for process := range processes.Each {
			names |= nameSetOf(process)
		}
	}
	if e.lock() == nil {
		return names
	}
	if e.lock().holders.Len() > maxNames {
		return allNames
	}
	for h := range e.lock().holders.All {
		names |= namesOfHolder(h)
	}
	return names
}
