package membership

import (
	"slices"
	"testing"
)

func TestStoredFenceLastsUntilItsReplicaIsDropped(t *testing.T) {
	var id Identity
	if err := readJSON("testdata/fenced.node.json", &id); err != nil || !slices.Equal(id.Fenced, []string{"east#7"}) {
		t.Fatalf("Fenced = %q, %v; want east#7", id.Fenced, err)
	}
	if id.Drop("east#7"); len(id.Fenced) > 0 {
		t.Errorf("Fenced = %q after the replica was dropped", id.Fenced)
	}
}
