package transfer_test

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"phonond/redisproto/resp"
	"phonond/scripts/harness/proctest"
	"phonond/scripts/harness/testtool"
)

// The paths of phonond and phononctl, which are built once for all tests.
var server, phononctl string

func TestMain(m *testing.M) { os.Exit(run(m)) }

func run(m *testing.M) int {
	testtool.Isolate()
	proctest.UnignoreInterrupts()
	dir, err := os.MkdirTemp("", "phonond-transfer-")
	if err == nil {
		defer os.RemoveAll(dir)
		server, err = proctest.Build(context.Background(), dir)
	}
	if err == nil {
		phononctl, err = proctest.BuildPhononctl(context.Background(), dir)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	return m.Run()
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// until waits for a condition.
func until(t *testing.T, cond func() error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), proctest.Timeout)
	defer cancel()
	must(t, proctest.Until(ctx, cond))
}

// startCluster runs a cluster until the test ends.
func startCluster(t *testing.T, regions ...proctest.Region) *proctest.Cluster {
	t.Helper()
	return startWith(t, nil, regions...)
}

func startWith(t *testing.T, flags []string, regions ...proctest.Region) *proctest.Cluster {
	t.Helper()
	// On a busy machine, frequent elections would stall the cluster clock and so extend TTLs.
	flags = append(flags, "--raft-election-timeout=3s")
	c, err := proctest.New(proctest.Options{Program: server, Dir: t.TempDir(), Regions: regions, Flags: flags})
	must(t, err)
	t.Cleanup(func() {
		if err := c.Close(); err != nil {
			t.Error(err)
		}
		if t.Failed() {
			t.Log(c.Logs())
		}
	})
	ctx, cancel := context.WithTimeout(context.Background(), proctest.Timeout)
	defer cancel()
	must(t, c.Start(ctx))
	return c
}

// pipe sends commands, and fails the test if one of them fails.
func pipe(t *testing.T, c *proctest.Conn, commands [][]string) []resp.Value {
	t.Helper()
	replies, err := c.Pipe(commands)
	must(t, err)
	for i, r := range replies {
		if r.IsError() {
			t.Fatalf("%.80q: %s", commands[i], r.Str)
		}
	}
	return replies
}

func dial(t *testing.T, addr string) *proctest.Conn {
	t.Helper()
	c, err := proctest.Dial(addr)
	must(t, err)
	t.Cleanup(func() { c.Close() })
	return c
}

// fill writes keys of all types into databases 0 and 3. Every seventh key has a time to live.
func fill(t *testing.T, addr string, keys int, seed uint64) {
	t.Helper()
	c, r := dial(t, addr), rand.New(rand.NewPCG(seed, 0))
	text := func(most int) string { // returns a random string shorter than most bytes
		b := make([]byte, r.IntN(most))
		for i := range b {
			b[i] = byte(r.Uint32())
		}
		return string(b)
	}
	const batch = 1000
	for from := 0; from < keys; from += batch {
		commands := [][]string{{"select", strconv.Itoa(3 * (from / batch % 2))}}
		for i := from; i < min(from+batch, keys); i++ {
			key, args := fmt.Sprintf("key.%d", i), []string(nil)
			add := []string{"set", "rpush", "sadd", "hset", "zadd", "xadd"}[i%6]
			for j := range 1 + r.IntN(12) {
				switch add {
				case "hset":
					args = append(args, strconv.Itoa(j), text(20))
				case "zadd":
					args = append(args, strconv.FormatFloat(r.NormFloat64(), 'g', -1, 64), strconv.Itoa(j)+text(10))
				case "set":
					args = []string{text(150)}
				case "xadd":
					args = []string{"*", "field", text(150), text(20), strconv.Itoa(j)}
				default:
					args = append(args, strconv.Itoa(r.IntN(100)), text(20))
				}
			}
			commands = append(commands, append([]string{add, key}, args...))
			if add == "xadd" {
				commands = append(commands, []string{"xgroup", "create", key, "group", "0"})
			}
			if i%7 == 0 {
				commands = append(commands, []string{"pexpire", key, strconv.Itoa(3_600_000 + i)})
			}
		}
		pipe(t, c, commands)
	}
}

// readers has the commands that read a value, by type.
var readers = map[string][]string{
	"string": {"get"},
	"list":   {"lrange", "0", "-1"},
	"set":    {"smembers"},
	"hash":   {"hgetall"},
	"zset":   {"zrange", "0", "-1", "withscores"},
	"stream": {"xrange", "-", "+"},
}

// flatten returns the strings in a reply.
func flatten(v resp.Value) (list []string) {
	if len(v.Elems) == 0 {
		return []string{v.Str}
	}
	for _, e := range v.Elems {
		list = append(list, flatten(e)...)
	}
	return list
}

// readValues returns the type and value of each key as text, and its TTL. The result during is the time span in
// which the server read the TTLs.
func readValues(t *testing.T, c *proctest.Conn, keys []string) (texts []string, ttls []int64, during [2]time.Time) {
	t.Helper()
	var types, reads [][]string
	for _, k := range keys {
		types = append(types, []string{"type", k})
	}
	kinds := pipe(t, c, types)
	for i, k := range keys {
		read, ok := readers[kinds[i].Str]
		if !ok {
			read = []string{"exists"}
		}
		reads = append(reads, append([]string{read[0], k}, read[1:]...), []string{"pttl", k})
	}
	during[0] = time.Now()
	replies := pipe(t, c, reads)
	during[1] = time.Now()
	for i := range keys {
		list, kind := flatten(replies[2*i]), kinds[i].Str
		switch kind {
		case "set":
			slices.Sort(list)
		case "hash":
			pairs := slices.Collect(slices.Chunk(list, 2))
			slices.SortFunc(pairs, func(a, b []string) int { return cmp.Compare(a[0], b[0]) })
			list = slices.Concat(pairs...)
		}
		texts, ttls = append(texts, kind+fmt.Sprintf("%q", list)), append(ttls, replies[2*i+1].Int)
	}
	return texts, ttls, during
}

// tolerance is the accepted TTL difference in ms: phononctl's own tolerance of one second, for each of two
// copies.
const tolerance = 2000

// compare reads all keys of two servers and fails the test if they differ. It shares no code with the copier. It
// returns the number of keys.
func compare(t *testing.T, a, b string) (keys int) {
	t.Helper()
	ca, cb := dial(t, a), dial(t, b)
	for db := range 16 {
		change := [][]string{{"select", strconv.Itoa(db)}, {"dbsize"}}
		until(t, func() error { // a Redis counts expired keys until it deletes them
			if here, there := pipe(t, ca, change)[1].Int, pipe(t, cb, change)[1].Int; here != there {
				return fmt.Errorf("database %d: %d keys here, %d there", db, here, there)
			}
			return nil
		})
		for cursor := "0"; ; {
			page := pipe(t, ca, [][]string{{"scan", cursor, "count", "1000"}})[0]
			cursor = page.Elems[0].Str
			var names []string
			for _, e := range page.Elems[1].Elems {
				names = append(names, e.Str)
			}
			if len(names) > 0 {
				here, ttls, when := readValues(t, ca, names)
				there, ttls2, when2 := readValues(t, cb, names)
				// the least and the most time between the two reads
				least, most := when2[0].Sub(when[1]).Milliseconds(), when2[1].Sub(when[0]).Milliseconds()
				for i, k := range names {
					if here[i] != there[i] {
						t.Errorf("database %d: %.80q is %.200s here, %.200s there", db, k, here[i], there[i])
					}
					if d := ttls[i] - ttls2[i]; ttls[i] >= 0 && (d > most+tolerance || d < least-tolerance) ||
						(ttls[i] < 0) != (ttls2[i] < 0) {
						t.Errorf("database %d: %.80q has TTL %d ms in the source and %d ms in the target, "+
							"read %d to %d ms later", db, k, ttls[i], ttls2[i], least, most)
					}
				}
				keys += len(names)
				if t.Failed() {
					return keys
				}
			}
			if cursor == "0" {
				break
			}
		}
	}
	return keys
}

// ctl runs phononctl with the cluster's address, and returns its output.
func ctl(t *testing.T, dir, addr string, args ...string) (code int, stdout, stderr string) {
	t.Helper()
	var out, complaints strings.Builder
	cmd := exec.Command(phononctl, append([]string{"--addr", addr}, args...)...)
	cmd.Dir, cmd.Stdout, cmd.Stderr = dir, &out, &complaints
	if err := cmd.Run(); err != nil && cmd.ProcessState == nil {
		t.Fatal(err)
	}
	return cmd.ProcessState.ExitCode(), out.String(), complaints.String()
}

// fakeRedis3 starts a proxy to a Redis that reports version 3 in INFO, and returns its address.
func fakeRedis3(t *testing.T, addr string) string {
	t.Helper()
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	t.Cleanup(func() { ln.Close() })
	go func() {
		for {
			near, err := ln.Accept()
			if err != nil {
				return
			}
			far, err := net.Dial("tcp", addr)
			if err != nil {
				near.Close()
				return
			}
			go func() { io.Copy(far, near); far.Close() }()
			go func() {
				defer near.Close()
				for b := make([]byte, 64<<10); ; {
					n, err := far.Read(b)
					if err != nil {
						return
					}
					// The INFO reply arrives in one read, and starts with the version.
					near.Write(bytes.Replace(b[:n], []byte("redis_version:7"), []byte("redis_version:3"), 1))
				}
			}()
		}
	}()
	if info, err := proctest.Call(ln.Addr().String(), "info", "server"); err != nil ||
		!strings.Contains(info.Str, "redis_version:3") {
		t.Fatalf("%v\n%s", err, info.Str)
	}
	return ln.Addr().String()
}
