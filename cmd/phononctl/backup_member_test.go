package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"phonond/client/clienttest"
	"phonond/cmd/internal/cmdline"
	"phonond/cmd/internal/provision"
)

func TestNightlyBackupStopsOnTheMachineOfARemovedNode(t *testing.T) {
	t.Chdir(t.TempDir())
	var out strings.Builder
	args := []string{"--dir", "made", "--set", "backup.attempts=1", "east=a.example.com"}
	if cmdline.Execute(t.Context(), provision.InitCommand(nil), args, &out, &out) != 0 {
		t.Fatal(out.String())
	}
	nodes, err := os.ReadDir("made/nodes")
	mustSucceed(t, err)
	id := nodes[0].Name()

	const refused = "is not a member of the cluster"
	for _, tt := range []struct {
		states l
		want   string
	}{
		{l{m{"node", "other", "state", "up"}}, refused},
		{l{m{"node", id, "state", "down"}}, "!" + refused},
		{l{}, "!" + refused},
	} {
		node := clienttest.Start(t, map[string]any{"PHONON.STATUS": m{"nodes", 1, "node_states", tt.states}})
		settings := filepath.Join("made/nodes", id, "backup.conf")
		expect(t, "", "--addr "+node.Addr+" backup --nightly "+settings+" nights", exitFailed, tt.want)
	}
}
