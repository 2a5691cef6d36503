//go:build linux

package transfer_test

import (
	"flag"
	"os/exec"
	"testing"
	"time"

	"phonond/scripts/harness/proctest"
)

var fileKeys = flag.Int("file-keys", 0, "how many keys TestFileImportIsFastAndSmall imports; make import has a million")

// The same keys are imported from a server and from its file, each into a new node.
func TestFileImportIsFastAndSmall(t *testing.T) {
	if *fileKeys == 0 {
		t.Skip("a benchmark: run make import")
	}
	redis := proctest.RunRedis(t)
	fill(t, redis, *fileKeys, 3)
	var took [2]time.Duration
	for i, from := range []string{"redis://" + redis, save(t, redis)} {
		t.Run([]string{"server", "file"}[i], func(t *testing.T) {
			node := startCluster(t, proctest.Region{Name: "a", Nodes: 1}).Nodes()[0].RESP
			cmd := exec.Command(phononctl, "--addr", node, "import", "--from", from)
			cmd.Dir = t.TempDir()
			began := time.Now()
			out, err := cmd.CombinedOutput()
			took[i] = time.Since(began)
			if err != nil {
				t.Fatalf("%v\n%s", err, out)
			}
			cpu := cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime()
			t.Logf("%s\n%.1f s, in which phononctl used %.1f s of CPU and %d MiB",
				out, took[i].Seconds(), cpu.Seconds(), resident(cmd))
			if i == 0 {
				return
			}
			if resident(cmd) > 100 {
				t.Error("phononctl used more than 100 MiB")
			}
			compare(t, redis, node)
		})
	}
	if took[1] > took[0] {
		t.Error("the import from the file took longer than that from the server")
	}
}
