package e2e

import (
	"fmt"
	"io"
	"net/http"
	"os"
	"strings"
	"testing"
	"time"

	"phonond/client"
	"phonond/scripts/harness/proctest"
)

// probe returns an error unless the HTTP probe at path returns 200.
func probe(n *proctest.Node, path string) error {
	reply, err := http.Get("http://" + n.HTTP + path)
	if err != nil {
		return err
	}
	defer reply.Body.Close()
	text, err := io.ReadAll(reply.Body)
	if err == nil && reply.StatusCode != http.StatusOK {
		err = fmt.Errorf("%s of %s: %d %s", path, n.ID, reply.StatusCode, text)
	}
	return err
}

// TestNoWriteFailsInRollingReplacementThatWaitsForReadyz replaces each node with one on an empty disk, while clients
// write through the others. Like an orchestrator, it stops the next node as soon as the previous one's /readyz
// passes.
func TestNoWriteFailsInRollingReplacementThatWaitsForReadyz(t *testing.T) {
	t.Parallel()
	c := startRegions(t, []proctest.Region{{Name: "eu", Nodes: 3}})
	writer, value := dial(t, c.Nodes()[0].RESP), strings.Repeat("v", 1<<10)
	for i := range 30 { // write enough data that a replaced node takes a while to catch up
		var batch [][]string
		for j := range 500 {
			batch = append(batch, []string{"SET", fmt.Sprintf("key-%d-%d", i, j), value})
		}
		_, err := writer.Pipe(batch)
		must(t, err)
	}
	for round, n := range c.Nodes() {
		load := startLoad(t, fmt.Sprint("round-", round), c.Others(n))
		began := time.Now()
		_, _, err := n.Terminate(within(t, timeout))
		must(t, err)
		must(t, os.RemoveAll(n.DataDir))
		must(t, n.Start())
		served := time.Duration(0)
		until(t, n.ID+" to be ready", func() error {
			if probe(n, "/servez") == nil && served == 0 {
				served = time.Since(began)
			}
			return probe(n, "/readyz")
		})
		t.Logf("%s serves clients after %v, and is ready after %v",
			n.ID, served.Round(time.Millisecond), time.Since(began).Round(time.Millisecond))
		if err := load.Stop(); err != nil {
			t.Fatalf("while %s was replaced: %v", n.ID, err)
		}
		must(t, load.Check(n.RESP))
	}
}

// TestNoWriteFailsInRollingRestartThatWaitsForStatus restarts each node twice, while clients write through the next
// one. Like "phononctl node may-restart --wait", it waits only until nothing speaks against the restart.
func TestNoWriteFailsInRollingRestartThatWaitsForStatus(t *testing.T) {
	t.Parallel()
	c := startRegions(t, []proctest.Region{{Name: "eu", Nodes: 3}})
	cl, err := client.New(client.Config{Addrs: proctest.Addrs(c.Nodes())})
	must(t, err)
	defer cl.Close()
	for round := range 2 {
		for i, n := range c.Nodes() {
			next := c.Nodes()[(i+1)%len(c.Nodes())]
			load := startLoad(t, fmt.Sprint(n.ID, round), []*proctest.Node{next})
			began := time.Now()
			until(t, n.ID+" to be safe to restart", func() error {
				s, err := cl.Admin().Status(t.Context())
				if why := s.RestartObstacles(n.ID, 1); err == nil && (len(s.Health) == 0 || why != nil) {
					err = fmt.Errorf("it is needed: %q", why)
				}
				return err
			})
			t.Logf("%s may be restarted after %v", n.ID, time.Since(began).Round(time.Millisecond))
			_, _, err = n.Terminate(within(t, timeout))
			must(t, err)
			must(t, load.Progress(within(t, timeout), steady))
			must(t, n.Start())
			if err := load.Stop(); err != nil {
				t.Fatalf("while %s was restarted: %v", n.ID, err)
			}
		}
	}
}
