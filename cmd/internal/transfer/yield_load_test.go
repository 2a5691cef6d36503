//go:build unix

package transfer_test

import (
	"flag"
	"fmt"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"phonond/scripts/harness/proctest"
)

var yieldKeys = flag.Int("yield-keys", 0, "how many keys TestLatencyBesideBulkWork loads")

// Each kind of bulk work runs on an idle cluster, and beside one client of another node.
func TestLatencyBesideBulkWork(t *testing.T) {
	if *yieldKeys == 0 {
		t.Skip("a benchmark: pass -yield-keys")
	}
	redis := proctest.RunRedis(t)
	fill(t, redis, *yieldKeys, 3)
	fromServer := []string{"import", "--from", "redis://" + redis}
	backup := filepath.Join(t.TempDir(), "backup")
	for _, work := range []struct {
		name  string
		setup [][]string
		args  []string
	}{
		{name: "server", args: fromServer},
		{name: "file", args: []string{"import", "--from", save(t, redis)}},
		{
			name:  "restore",
			setup: [][]string{fromServer, {"backup", backup}},
			args:  []string{"restore", backup, "--replace", "--prefix", "key."},
		},
	} {
		for _, load := range []string{"idle", "client"} {
			t.Run(work.name+"/"+load, func(t *testing.T) {
				regions := []proctest.Region{{Name: "us-east-1", Nodes: 2}, {Name: "us-west-1", Nodes: 2}}
				nodes := startCluster(t, regions...).Nodes()
				for _, args := range work.setup {
					timePhononctl(t, nodes[0].RESP, args)
				}
				if load == "client" {
					before := startLatencyProbe(t, nodes[1].RESP)
					time.Sleep(3 * time.Second)
					t.Logf("SET before: %s", before())
					during := startLatencyProbe(t, nodes[1].RESP)
					defer func() { t.Logf("SET during: %s", during()) }()
				} else {
					time.Sleep(time.Second) // the commands that have checked the new cluster count as traffic
				}
				t.Logf("took %.2f s", timePhononctl(t, nodes[0].RESP, work.args).Seconds())
			})
		}
	}
}

// startLatencyProbe starts a client that sets a key every 10 ms. The returned function stops it, deletes the
// key and formats the latencies.
func startLatencyProbe(t *testing.T, addr string) (waits func() string) {
	stop, done := make(chan struct{}), make(chan []time.Duration)
	c := dial(t, addr)
	go func() {
		var took []time.Duration
		defer func() { done <- took }()
		for {
			select {
			case <-stop:
				return
			case <-time.After(10 * time.Millisecond):
			}
			began := time.Now()
			if _, err := c.Must("set", "other", "value"); err != nil {
				t.Error(err)
				return
			}
			took = append(took, time.Since(began))
		}
	}()
	return func() string {
		close(stop)
		took := <-done
		pipe(t, c, [][]string{{"del", "other"}})
		slices.Sort(took)
		if len(took) == 0 {
			return "nothing"
		}
		return fmt.Sprintf("%v (p50), %v (p99), %v at most", took[len(took)/2], took[len(took)*99/100], took[len(took)-1])
	}
}

func timePhononctl(t *testing.T, addr string, args []string) time.Duration {
	t.Helper()
	cmd := exec.Command(phononctl, append([]string{"--addr", addr}, args...)...)
	cmd.Dir = t.TempDir()
	began := time.Now()
	must(t, proctest.Run(cmd))
	return time.Since(began)
}
