package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"os"
	"os/signal"
	"regexp"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"phonond/client/clienttest"
	"phonond/cmd/internal/cmdline"
	"phonond/fsm/lineage"
	"phonond/scripts/harness/proctest"
	"phonond/scripts/harness/virtualtime"
)

// Nodes that stop together must not log each other's connection errors.
func TestDevClusterDiscardsLogsDuringShutdown(t *testing.T) {
	ctx, end := context.WithCancel(t.Context())
	var log strings.Builder
	w := quietLog{ctx, &log}
	w.Write([]byte("before\n"))
	end()
	w.Write([]byte("after\n"))
	if log.String() != "before\n" {
		t.Errorf("log = %q, want only the line written before shutdown", log.String())
	}
}

// devProcess is a "phonond dev" that runs in the test's process, with the nodes a-1, a-2 and b-1.
type devProcess struct {
	t      *testing.T
	stdin  io.WriteCloser
	output *bufio.Scanner // stdout and stderr
	client *redis.Client  // connected to a-1
	stop   func()
}

func startDev(t *testing.T, port int, flags ...string) *devProcess {
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	stdin, input := io.Pipe()
	output, stdout, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	code := make(chan int, 1)
	go func() {
		code <- runDev(ctx, append(flags, "--topology", "a=2,b=1", "--port", fmt.Sprint(port)), stdin, stdout, stdout)
		stdin.Close()
		stdout.Close()
	}()
	client := redis.NewClient(&redis.Options{Addr: loopback(port), ReadTimeout: time.Minute})
	stop := sync.OnceFunc(func() {
		client.Close()
		cancel()
		output.Close()
		if got := <-code; got != 0 {
			t.Errorf("exit code = %d, want 0", got)
		}
	})
	t.Cleanup(stop)
	return &devProcess{t, input, bufio.NewScanner(output), client, stop}
}

// await skips output until a line matches the regular expression.
func (d *devProcess) await(pattern string) {
	d.t.Helper()
	var skipped []string
	for re := regexp.MustCompile(pattern); d.output.Scan(); skipped = append(skipped, d.output.Text()) {
		if re.MatchString(d.output.Text()) {
			return
		}
	}
	d.t.Fatalf("phonond dev exited without printing %q:\n%s", pattern, strings.Join(skipped, "\n"))
}

// send types a command and waits for a line that matches the regular expression.
func (d *devProcess) send(command, pattern string) {
	d.t.Helper()
	fmt.Fprintln(d.stdin, command)
	d.await(pattern)
}

// retry repeats a Redis command until it succeeds, and returns the reply.
func (d *devProcess) retry(args ...any) any {
	d.t.Helper()
	for deadline := time.Now().Add(time.Minute); ; time.Sleep(20 * time.Millisecond) {
		reply, err := d.client.Do(d.t.Context(), args...).Result()
		if err == nil {
			return reply
		}
		if errors.Is(err, redis.Nil) || time.Now().After(deadline) {
			d.t.Fatalf("%v: %v", args, err)
		}
	}
}

func TestDevClustersOnPortZeroRunSideBySide(t *testing.T) {
	for _, d := range []*devProcess{startDev(t, 0), startDev(t, 0)} {
		d.await("^url ")
		addrs := strings.Split(strings.TrimPrefix(d.output.Text(), "url      redis://"), ",")
		d.client.Close()
		d.client = redis.NewClient(&redis.Options{Addr: addrs[len(addrs)-1]})
		defer d.client.Close()
		if n := d.retry("INCR", "clusters"); n != int64(1) || len(addrs) != 3 {
			t.Errorf("INCR = %v on one of %v, want 1 on one of three nodes", n, addrs)
		}
	}
}

func TestDevClusterHasTheLineageOfAllOthers(t *testing.T) {
	d := startDev(t, freeDevPort(t), "--topology", "a=1")
	d.await("^ready$")
	if reply, _ := d.retry("PHONON.BACKUP", "BEGIN").(map[any]any); reply["lineage"] != lineage.Dev {
		t.Errorf("a backup begins with %v, want the lineage %s", reply, lineage.Dev)
	}
}

//test:long
func TestDevClusterKeepsRunningWhenNodeLeaves(t *testing.T) {
	if testing.Short() {
		t.Skip("takes several seconds")
	}
	port, dir := freeDevPort(t), t.TempDir()
	d := startDev(t, port, "--dir", dir)
	d.await("^ready$")
	// retry, because LEAVE is rejected until the version of every node is known
	d.retry("PHONON.NODE", "LEAVE", "b-1", "FORCE")
	d.await("^node b-1 has left the cluster$")
	d.retry("SET", "k", "v")
	d.send("start b-1", "start b-1: the node has left the cluster")
	d.stop()

	d = startDev(t, port, "--dir", dir)
	d.await("^node b-1 has left the cluster$")
	d.await("^ready$")
	d.retry("SET", "k", "v")
}

func TestDevNodesShareTheDefaultMaxMemory(t *testing.T) {
	if testing.Short() {
		t.Skip("takes several seconds")
	}
	d := startDev(t, freeDevPort(t))
	d.await("^ready$")
	limits, err := d.client.ConfigGet(t.Context(), "maxmemory").Result()
	if err != nil {
		t.Fatal(err)
	}
	want := limitHeap(slog.Default()) / 3 >> 20 * 60 / 100 << 20
	if got := limits["maxmemory"]; got != fmt.Sprint(want) {
		t.Errorf("maxmemory is %s on one of three nodes, want %d", got, want)
	}
}

func TestDevClusterKeepsDataWhenAllNodesRestart(t *testing.T) {
	if testing.Short() {
		t.Skip("takes several seconds")
	}
	for _, storage := range []string{"memory", "disk"} {
		t.Run(storage, func(t *testing.T) {
			var flags []string
			if storage == "disk" {
				flags = []string{"--dir", t.TempDir()}
			}
			d := startDev(t, freeDevPort(t), flags...)
			d.await("^ready$")
			d.retry("SET", "k", "v")
			d.send("nodes", "^node a-. .* running, leader of a")
			d.send("stop b-1", "^node b-1 is stopped$")
			d.send("kill a-1", "^node a-1 is killed$")
			d.send("  KILL a-2\r", "^node a-2 is killed$")
			d.send("nodes", "^node a-1 .* killed$")
			d.send("start a-1", "^node a-1 is starting$") // the start command must not wait for a quorum
			d.send("start b-1", "^node b-1 is starting$")
			d.send("start a-2", "^node a-2 is ready$")
			if got := d.retry("GET", "k"); got != "v" {
				t.Errorf("GET k = %q, want v", got)
			}
		})
	}
}

func TestDevClusterSurvivesInvalidCommandsAndClosedStdin(t *testing.T) {
	port := freeDevPort(t)
	d := startDev(t, port)
	d.await("^ready$")
	d.send("kill b-1", "is killed")
	taken, err := net.Listen("tcp", loopback(port+2))
	if err != nil {
		t.Fatal(err)
	}
	defer taken.Close()
	for command, want := range map[string]string{
		"\nhelp":       "start NODE +restart",
		"crash a-1":    `unknown command "crash": type "kill NODE"`,
		"kill":         "usage: kill NODE, where NODE is one of a-1, a-2, b-1",
		"stop a-1 a-2": "usage: stop NODE",
		"kill c-1":     `unknown node "c-1": the nodes are a-1, a-2, b-1`,
		"nodes a-1":    "nodes takes no arguments",
		"start a-1":    "start a-1: the node is already running",
		"stop b-1":     "stop b-1: the node is already down",
		"start b-1":    "start b-1: .*address already in use",
	} {
		d.send(command, want)
	}
	d.send(strings.Repeat("x", 1<<16)+" kill a-1", "line too long")
	d.send("start a-1", "already running")
	d.stdin.Close()
	d.retry("SET", "k", "v")
}

// A background job gets EIO from its terminal until the shell moves it to the foreground.
func TestDevClusterReadsStdinAfterReturnToForeground(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		if got := <-readLines(t.Context(), &backgroundTerminal{3, strings.NewReader("nodes\n")}); got != "nodes" {
			t.Errorf("line = %q, want nodes", got)
		}
	})
	if !signal.Ignored(syscall.SIGTTIN) {
		t.Error("SIGTTIN is not ignored: it would suspend a background job")
	}
}

// backgroundTerminal fails its first reads with EIO.
type backgroundTerminal struct {
	failures int
	io.Reader
}

func (b *backgroundTerminal) Read(p []byte) (int, error) {
	b.failures--
	if b.failures >= 0 {
		return 0, syscall.EIO
	}
	return b.Reader.Read(p)
}

func TestDevClusterStartsIfSentinelPortIsTaken(t *testing.T) {
	port := freeDevPort(t)
	taken, err := net.Listen("tcp", loopback(port+sentinelPorts))
	if err != nil {
		t.Fatal(err)
	}
	defer taken.Close()
	d := startDev(t, port)
	d.await("warning: node a-1 has no Sentinel port: .*address already in use")
	d.await("^sentinel mymaster at ")
	addrs := strings.Fields(d.output.Text())[3:]
	if slices.Contains(addrs, taken.Addr().String()) {
		t.Errorf("printed %v, which includes the port that is taken", addrs)
	}
	d.await("^ready$")
	client := redis.NewFailoverClient(&redis.FailoverOptions{
		MasterName:    "mymaster",
		SentinelAddrs: addrs,
		MaxRetries:    20,
		ReadTimeout:   time.Minute,
	})
	defer client.Close()
	if n, err := client.Incr(t.Context(), "n").Result(); n != 1 || err != nil {
		t.Errorf("INCR through Sentinel = %d, %v; want 1", n, err)
	}
}

func TestDevClusterPrintsItsAddressesAndMirrorsTheFirstRegion(t *testing.T) {
	target := clienttest.Start(t, nil)
	port := freeDevPort(t)
	d := startDev(t, port, "--mirror", target.Addr)
	d.await("^console +http://" + loopback(port+httpPorts) + "$")
	d.await("^sentinel mymaster at " + loopback(port+sentinelPorts))
	d.await("^mirror +from a to the Redis at " + target.Addr + "$")
	d.await("^ready$")
	if status := fmt.Sprint(d.retry("PHONON.MIRROR", "STATUS", "a")); !strings.Contains(status, target.Addr) {
		t.Errorf("the mirror of region a does not use %s: %s", target.Addr, status)
	}
}

func TestDevClusterRejectsAmbiguousMirrors(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	for _, args := range []string{
		"--mirror 127.0.0.1:1 --mirror 127.0.0.1:2", "--mirror 127.0.0.1:1 --mirror us-east-1=127.0.0.1:2",
		"--mirror =127.0.0.1:1",
	} {
		var out strings.Builder
		if code := runDev(ctx, strings.Fields(args), nil, &out, &out); code != 2 ||
			!strings.Contains(out.String(), "REGION=") {
			t.Errorf("%s: exit code %d\n%s", args, code, &out)
		}
	}
}

// freeDevPort returns a value for --port. The ports stay reserved until the test ends, also while a node is down.
func freeDevPort(t *testing.T) int {
	port, claim, err := proctest.ReserveDevPorts()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { claim.Close() })
	return port
}

// runDev runs "phonond dev", and returns its exit code.
func runDev(ctx context.Context, args []string, stdin io.Reader, stdout, stderr io.Writer) int {
	root := rootCommand(nil)
	root.SetIn(stdin)
	return cmdline.Execute(ctx, root, append([]string{"dev"}, args...), stdout, stderr)
}
