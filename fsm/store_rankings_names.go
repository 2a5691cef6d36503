package fsm

import (
	"hash/maphash"
	"math"
	"strings"
)

// nameSet is a 64-bit Bloom filter of client names. In a ranking, it lets a search for one client skip 99 % of the
// entries without visiting their records. It differs between replicas, so no result may depend on it.
type nameSet uint64

// allNames stands for the names of a key with more than fewHolders clients.
const allNames nameSet = math.MaxUint64

func nameSetOf(name string) nameSet {
	if name == "" {
		return 0
	}
	h := maphash.String(ownerSeed, name)
	return 1<<(h&63) | 1<<(h>>6&63) | 1<<(h>>12&63)
}

// senderNames returns the set of an address, and of the connection name that may follow it.
func senderNames(sender string) nameSet {
	addr, name, _ := strings.Cut(sender, " ")
	return nameSetOf(addr) | nameSetOf(name)
}

// mayMatch returns a test that holds for the names of every client that f selects, and for a few others.
func (f ClientFilter) mayMatch() func(nameSet) bool {
	var whole, parts nameSet
	if f.Exact {
		whole, parts = nameSetOf(f.Text), senderNames(f.Text)
	}
	return func(s nameSet) bool { return s&whole == whole || s&parts == parts }
}

func (h *holder) names() nameSet {
	return nameSetOf(h.owner) | nameSetOf(h.session) | senderNames(h.client)
}

// holderNames returns the names of a lock's holders, or of the processes in a node list.
func (e *record) holderNames() (names nameSet) {
	if e.lock() == nil && e.isString() {
		h := e.plainHolder()
		return h.names()
	}
	if processes, ok := e.obj().(hash); ok {
		if processes.len() > fewHolders {
			return allNames
		}
		for process := range processes.each {
			names |= nameSetOf(process)
		}
	}
	if e.lock() == nil {
		return names
	}
	if e.lock().holders.len() > fewHolders {
		return allNames
	}
	for h := range e.lock().holders.all {
		names |= h.names()
	}
	return names
}
