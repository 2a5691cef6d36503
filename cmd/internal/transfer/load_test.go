//go:build unix

package transfer_test

import (
	"encoding/json"
	"flag"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"

	"phonond/cmd/internal/transfer"
	"phonond/scripts/harness/proctest"
)

var manyKeys = flag.Int("keys", 20_000,
	"how many keys TestImportOfManyKeysResumesAfterKill imports; make import has a million")

// resident returns the peak memory of a process that has exited, in MiB.
func resident(cmd *exec.Cmd) int64 { return cmd.ProcessState.SysUsage().(*syscall.Rusage).Maxrss >> 10 }

// TestImportOfManyKeysResumesAfterKill imports keys of all types from a Redis into two regions with two nodes each. It
// kills the import half-way, starts it again, and logs how much time and memory it needs.
func TestImportOfManyKeysResumesAfterKill(t *testing.T) {
	nodes := startCluster(t, proctest.Region{Name: "us-east-1", Nodes: 2},
		proctest.Region{Name: "us-west-1", Nodes: 2}).Nodes()
	redis, dir := proctest.RunRedis(t), t.TempDir()
	fill(t, redis, *manyKeys, 3)
	half := func() bool {
		n := int64(0)
		for _, r := range pipe(t, dial(t, nodes[3].RESP), [][]string{{"dbsize"}, {"select", "3"}, {"dbsize"}}) {
			n += r.Int
		}
		return n >= int64(*manyKeys/2)
	}
	start := func() (cmd *exec.Cmd, out, stderr *strings.Builder) {
		out, stderr = new(strings.Builder), new(strings.Builder)
		cmd = exec.Command(phononctl, "--addr", nodes[0].RESP, "-o", "json", "import", "--from", "redis://"+redis)
		cmd.Dir, cmd.Stdout, cmd.Stderr = dir, out, stderr
		must(t, cmd.Start())
		t.Cleanup(func() { cmd.Process.Kill() })
		return cmd, out, stderr
	}
	began := time.Now()
	cmd, _, _ := start()
	for !half() {
		time.Sleep(10 * time.Millisecond) // without a pause the requests would slow the import down
	}
	took := time.Since(began)
	cmd.Process.Kill()
	cmd.Wait()
	t.Logf("killed after %d keys and %v: %.0f keys/s, %d MiB",
		*manyKeys/2, took.Round(time.Millisecond), float64(*manyKeys/2)/took.Seconds(), resident(cmd))

	cmd, out, stderr := start()
	if err := cmd.Wait(); err != nil {
		t.Fatalf("%v\n%s%s", err, out, stderr)
	}
	var r transfer.Report
	must(t, json.Unmarshal([]byte(out.String()), &r))
	t.Logf("%s\nfinished in %v, including the comparison, using %d MiB: %+v",
		stderr, time.Duration(r.TookMs)*time.Millisecond, resident(cmd), r)
	if !strings.Contains(stderr.String(), "Resuming the interrupted copy") && *manyKeys >= 1_000_000 {
		t.Error("the import restarted instead of resuming")
	}
	for _, n := range nodes {
		info, err := proctest.Call(n.RESP, "info", "memory")
		must(t, err)
		t.Logf("%s: %s", n.ID, strings.Join(strings.Fields(info.Str)[3:8], " "))
	}
	began = time.Now()
	if keys := compare(t, redis, nodes[2].RESP); keys < *manyKeys {
		t.Errorf("compared only %d keys", keys)
	}
	t.Logf("compared by the test in %v", time.Since(began).Round(time.Second/10))
}
