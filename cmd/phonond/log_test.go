package main

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"phonond/scripts/harness/proctest"
)

// startProcess runs "phonond server" or "phonond dev" with one node, and returns once that serves. stop ends it with
// SIGTERM.
func startProcess(t *testing.T, command string, stdout, stderr *os.File) (c *redis.Client, port int, stop func() error) {
	port = freeDevPort(t)
	cmd := child(mainEnv, "yes")
	cmd.Args = append(cmd.Args, map[string][]string{
		"dev": {"dev", "--topology=east=1", "--verbose", "--port=" + strconv.Itoa(port)},
		"server": {
			"server", "--node=a", "--region=east", "--regions=east=" + loopback(port+clusterPorts), "--log-format=json",
			"--data-dir=" + t.TempDir(), "--disk-reserve=0",
			"--resp-listen=" + loopback(port), "--cluster-listen=" + loopback(port+clusterPorts),
			"--gossip-listen=" + loopback(port+gossipPorts), "--http-listen=" + loopback(port+httpPorts),
		},
	}[command]...)
	cmd.Stdout, cmd.Stderr = stdout, stderr
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	running, exited := context.WithCancelCause(context.Background())
	var exit error
	go func() {
		exit = cmd.Wait()
		exited(fmt.Errorf("the process has exited: %v", exit))
	}()
	limit := time.AfterFunc(proctest.Timeout, func() { cmd.Process.Kill() })
	t.Cleanup(func() {
		limit.Stop()
		cmd.Process.Kill()
		<-running.Done()
	})

	c = redis.NewClient(&redis.Options{Addr: loopback(port), ReadTimeout: proctest.Timeout})
	t.Cleanup(func() { c.Close() })
	for c.Set(running, "k", "v", 0).Err() != nil {
		if running.Err() != nil {
			t.Fatal(context.Cause(running))
		}
		time.Sleep(20 * time.Millisecond)
	}
	return c, port, func() error {
		cmd.Process.Signal(syscall.SIGTERM)
		<-running.Done()
		return exit
	}
}

func TestNodeServesAndStopsWhateverItsLogReaderDoes(t *testing.T) {
	if testing.Short() {
		t.Skip("takes several seconds")
	}
	for _, command := range []string{"server", "dev"} {
		for _, reader := range []string{"stalled", "exited"} {
			t.Run(command+"/"+reader, func(t *testing.T) {
				t.Parallel()
				r, w := proctest.FullPipe(t)
				if reader == "exited" {
					r.Close()
				}
				c, _, stop := startProcess(t, command, w, w)
				if err := c.FlushAll(t.Context()).Err(); err != nil { // writes to the audit log
					t.Error(err)
				}
				if err := stop(); err != nil {
					t.Errorf("after SIGTERM: %v", err)
				}
			})
		}
	}
}

// It takes tens of thousands of lines to fill the queue.
//
//test:long
func TestDroppedLogLinesAreCountedAndReportedWhenTheReaderReturns(t *testing.T) {
	if testing.Short() {
		t.Skip("takes several seconds")
	}
	t.Parallel()
	r, w := proctest.FullPipe(t)
	_, stdout := proctest.FullPipe(t)
	c, port, _ := startProcess(t, "server", stdout, w)
	w.Close() // so that reading ends if the node does

	const metric = "\nphonond_log_lines_dropped_total "
	for page := metric + "0\n"; strings.Contains(page, metric+"0\n"); {
		audited := c.Pipeline()
		for range 2000 {
			audited.ConfigResetStat(t.Context())
		}
		if _, err := audited.Exec(t.Context()); err != nil {
			t.Fatal(err)
		}
		reply, err := http.Get("http://" + loopback(port+httpPorts) + "/metrics")
		if err != nil {
			t.Fatal(err)
		}
		body, _ := io.ReadAll(reply.Body)
		reply.Body.Close()
		if page = string(body); !strings.Contains(page, metric) {
			t.Fatalf("the metrics lack%s", metric)
		}
	}

	for lines := bufio.NewScanner(r); lines.Scan(); {
		var line struct {
			Msg   string
			Lines int
		}
		if err := json.Unmarshal(lines.Bytes(), &line); err != nil && lines.Text() != "" {
			t.Fatalf("%q: %v", lines.Text(), err)
		}
		if strings.HasPrefix(line.Msg, "log lines were dropped") && line.Lines > 0 {
			return
		}
	}
	t.Error("the log does not report the dropped lines")
}
