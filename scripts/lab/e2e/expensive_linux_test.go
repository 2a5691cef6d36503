package e2e

import (
	"testing"

	"phonond/scripts/lab/e2e/expensive"
)

// TestNoCommandExhaustsMemory is a short version of "make expensive".
func TestNoCommandExhaustsMemory(t *testing.T) {
	cluster := expensive.Cluster()
	cluster.Program, cluster.Dir = program, t.TempDir()
	o := expensive.Options{Reference: "../../../docs/reference/commands.md", Short: true, Logf: t.Logf}
	must(t, o.Run(t.Context(), startCluster(t, cluster)))
}
