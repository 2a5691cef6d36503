package raftshim

import (
	"os"
	"slices"
	"testing"

	"github.com/hashicorp/raft"
)

// A release that overlooked a stored mark could claim that a recovery loses nothing.
func TestStoredAnnouncementIsRecognized(t *testing.T) {
	stored, err := os.ReadFile("testdata/announced.configuration")
	if err != nil {
		t.Fatal(err)
	}
	if got := Changing(raft.DecodeConfiguration(stored).Servers); !slices.Equal(got, []string{"b#7"}) {
		t.Errorf("Changing = %q, want b#7", got)
	}
}
