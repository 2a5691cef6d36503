package object

import (
	"phonond/fsm/dict"
	"phonond/fsm/heapsize"
)

// Hash is the Redis hash type: a map from field to value.
type Hash struct{ Elements[string] }

func NewHash(h dict.Hasher) Hash { return Hash{newElements[string](h)} }

// Edit returns a writable copy of the hash: see [Collection].
func (h Hash) Edit(hs dict.Hasher, take bool) Hash { return Hash{h.Elements.edit(hs, take)} }

func (h Hash) Bytes() int64 { return heapsize.Hash + h.weight() }
