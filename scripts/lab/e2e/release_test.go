package e2e

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"phonond/scripts/harness/proctest"
)

// TestNodeReadsDataDirectoryOfOldRelease opens data directories written by an old release, one for each log
// store, each with a snapshot and later entries. Every key must have the type, value, fencing token and TTL
// that the release reported. "make upgrade" with the flag -golden wrote the directories and the replies.
func TestNodeReadsDataDirectoryOfOldRelease(t *testing.T) {
	released, err := filepath.Abs("testdata/0.1.0")
	must(t, err)
	dir := t.TempDir()
	must(t, proctest.Run(exec.Command("tar", "-xzf", released+".tar.gz", "-C", dir)))
	c := startCluster(t, proctest.GoldenCluster(program, dir))
	text, err := os.ReadFile(released + ".txt")
	must(t, err)
	text = ordinaryString.ReplaceAllFunc(text, func(info []byte) []byte {
		if m := ordinaryString.FindSubmatch(info); !bytes.HasSuffix(m[1], []byte(".lock")) {
			return fmt.Appendf(nil, "> LOCK.CHECK %s %s\n1\n", m[1], m[2])
		}
		return info
	})
	want := strings.SplitAfter(string(text), "> ")
	for _, n := range c.Nodes() {
		answers, err := dial(t, n.RESP).Transcript(proctest.Commands(string(text)))
		must(t, err)
		got := strings.SplitAfter(answers, "> ")
		for i := range want {
			if i >= len(got) || got[i] != want[i] {
				t.Fatalf("node %s replies\n%s\nbut the old release replied\n%s", n.ID, got[min(i, len(got)-1)], want[i])
			}
		}
	}
	awaitConvergence(t, c)

	// Fencing tokens continue above those that the old release granted.
	newest := do(t, dial(t, c.Nodes()[0].RESP), "LOCK.INFO", "new:exclusive").Field("holders").Elems[0].Field("token").Int
	v := do(t, dial(t, c.Nodes()[0].RESP), "LOCK.ACQUIRE", "new:later", "worker", "1000")
	if token := v.Elems[0].Int; token <= newest {
		t.Errorf("a new lock has token %d, want one above the old release's %d", token, newest)
	}
}

// ordinaryString matches the old release's LOCK.INFO reply for a plain string key, and captures the key and its
// token. The current LOCK.INFO rejects such a key, so LOCK.CHECK verifies the token.
var ordinaryString = regexp.MustCompile(`> LOCK\.INFO (\S+)\n.*"native" 0 .*"token" (\d+) .*"held-ms" -1 .*\n`)
