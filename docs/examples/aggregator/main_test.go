//go:build unix

package main

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"phonond/client"
	"phonond/scripts/harness/proctest"
)

// Each user's total must equal the sum of the user's input amounts. Of eight workers, two are killed and
// restarted, and one is suspended until its session expires.
func TestTotalsAreExactDespiteWorkerCrashes(t *testing.T) {
	const workers, lines, users = 8, 24_000, 60
	dir := t.TempDir()
	server, err := proctest.Build(t.Context(), dir)
	if err != nil {
		t.Fatal(err)
	}
	program := filepath.Join(dir, "worker")
	if out, err := exec.CommandContext(t.Context(), "go", "build", "-o", program, ".").CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	c, err := proctest.New(proctest.Options{Program: server, Dir: dir, Regions: []proctest.Region{{Name: "east", Nodes: 2}, {Name: "west", Nodes: 2}}})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute) // the test takes 30 s on an idle machine
	defer cancel()
	if err := c.Start(ctx); err != nil {
		t.Fatal(err)
	}
	input, want := filepath.Join(dir, "events"), map[string]int64{}
	f, err := os.Create(input)
	if err != nil {
		t.Fatal(err)
	}
	w := bufio.NewWriter(f)
	for range lines {
		user, amount := fmt.Sprint("user.", rand.IntN(users)), rand.Int64N(1000)
		want[user] += amount
		fmt.Fprintln(w, user, amount)
	}
	if err := w.Flush(); err != nil {
		t.Fatal(err)
	}
	f.Close()
	out := filepath.Join(dir, "totals")
	if err := os.Mkdir(out, 0o700); err != nil {
		t.Fatal(err)
	}

	var addrs []string
	for _, n := range c.Nodes() {
		addrs = append(addrs, n.RESP)
	}
	start := func(part int) *exec.Cmd {
		cmd := exec.CommandContext(ctx, program, "--addrs", strings.Join(append(addrs[part%4:], addrs[:part%4]...), ","), "--input", input, "--out", out,
			"--part", fmt.Sprint(part), "--parts", fmt.Sprint(workers), "--ttl", "2s")
		cmd.Stderr = os.Stderr
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}
		return cmd
	}
	cl, err := client.New(client.Config{Addrs: addrs})
	if err != nil {
		t.Fatal(err)
	}
	defer cl.Close()
	// awaitBatch waits until the checkpoint of a part reaches batch.
	awaitBatch := func(part, batch int) {
		t.Helper()
		if err := proctest.Until(ctx, func() error {
			n, err := cl.Redis().Get(ctx, fmt.Sprintf("worker:%d/%d", part, workers)).Int()
			if err == nil && n < batch {
				err = fmt.Errorf("part %d is at batch %d", part, n)
			}
			return err
		}); err != nil {
			t.Fatal(err)
		}
	}
	var running []*exec.Cmd
	for part := range workers {
		running = append(running, start(part))
	}
	for i, part := range []int{2, 5} {
		awaitBatch(part, 8*(i+1))
		running[part].Process.Kill()
		running[part].Wait()
		running[part] = start(part)
	}
	running[7].Process.Signal(syscall.SIGSTOP)
	if err := proctest.Until(ctx, func() error {
		sessions, err := cl.Admin().Sessions(ctx)
		if slices.ContainsFunc(sessions, func(s client.SessionInfo) bool { return s.Meta == fmt.Sprintf("worker 7 of %d", workers) }) {
			err = errors.New("the suspended worker's session has not expired")
		}
		return err
	}); err != nil {
		t.Fatal(err)
	}
	running[7].Process.Signal(syscall.SIGCONT)
	for part, cmd := range running {
		if err := cmd.Wait(); err != nil {
			t.Fatalf("worker %d: %v", part, err)
		}
	}
	for user, amount := range want {
		text, err := os.ReadFile(filepath.Join(out, user+".json"))
		if err != nil {
			t.Fatal(err)
		}
		var got total
		if err := json.Unmarshal(text, &got); err != nil || got.Amount != amount {
			t.Errorf("%s: %d in %d batches, want %d; %v", user, got.Amount, len(got.Batches), amount, err)
		}
	}
}
