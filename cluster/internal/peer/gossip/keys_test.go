package gossip

import (
	"bytes"
	"testing"

	"github.com/hashicorp/memberlist"
)

func TestSetKeysRetiresSeveralKeysAtOnce(t *testing.T) {
	var keys [][]byte
	for i := range byte(4) {
		keys = append(keys, bytes.Repeat([]byte{i}, 32))
	}
	ring, err := memberlist.NewKeyring(keys, keys[0])
	if err != nil {
		t.Fatal(err)
	}
	g := &Gossip{keys: ring}
	if err := g.SetKeys(keys[:1]); err != nil || len(ring.GetKeys()) != 1 {
		t.Errorf("the keyring has %x, want only the first key; error %v", ring.GetKeys(), err)
	}
}
