package transfer_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"phonond/cmd/internal/transfer"
	"phonond/scripts/harness/proctest"
)

// large writes values that are large enough to be read in chunks, and some unusual keys and values.
func large(t *testing.T, addr string) {
	c := dial(t, addr)
	nine := strings.Repeat("9", 9<<20)
	var commands [][]string
	for i := 0; i < 30_000; i += 500 {
		for _, args := range [][]string{
			{"rpush", "large.list"}, {"sadd", "large.{set}"}, {"hset", "phonon_large.nodelist"}, {"hset", "large}hash"},
			{"zadd", "large.{}.zset"},
		} {
			for j := i; j < i+500; j++ {
				switch n := strconv.Itoa(j); args[0] {
				case "hset", "zadd":
					args = append(args, n+".5", "element "+n)
				default:
					args = append(args, "element "+n)
				}
			}
			commands = append(commands, args)
		}
	}
	commands = append(commands, [][]string{
		{"setrange", "large.string", "5000000", "end"}, {"pexpire", "large.string", "500000"},
		{"pexpire", "large.{set}", "500000"},
		{"rpush", "large.elements", strings.Repeat("a", 3<<20), strings.Repeat("b", 3<<20), ""},
		{"set", "", "no name"}, {"set", "empty", ""}, {"set", "number", "-12"},
		{"set", strings.Repeat("k", 60_000), "long name"},
		{"zadd", "scores", "inf", "a", "-inf", "b", "1e300", "c", "3.0000000000000004", "d", "0", "e"},
		{"sadd", "integers", "1", "2", "-70000"},
		{"setbit", "bits", "100000", "1"}, {"rpush", "few.long", nine, nine},
	}...)
	pipe(t, c, commands)
}

// Keys of all types are imported into a cluster and exported to another Redis, which must end up identical. The
// test repeats with servers that lack some commands, as old and hosted ones do.
func TestImportExportRoundTripPreservesAllTypes(t *testing.T) {
	cluster := startCluster(t, proctest.Region{Name: "a", Nodes: 1}, proctest.Region{Name: "b", Nodes: 1}).Nodes()[1].RESP
	for _, old := range []bool{false, true} {
		t.Run(fmt.Sprintf("old=%v", old), func(t *testing.T) {
			var lacks []string
			reach := func(addr string) string { return addr }
			if old {
				lacks = []string{
					"--rename-command", "MEMORY", "", "--rename-command", "CONFIG", "", "--rename-command", "HELLO", "",
					"--rename-command", "CLIENT", "",
				}
				reach = func(addr string) string { return fakeRedis3(t, addr) }
			}
			first, second, dir := proctest.RunRedis(t, lacks...), proctest.RunRedis(t, lacks...), t.TempDir()
			fill(t, first, 5000, 1)
			large(t, first)
			if code, out, err := ctl(t, dir, cluster, "import", "--from", "redis://"+reach(first)); code != 0 {
				t.Fatalf("exit code %d\n%s%s", code, out, err)
			}
			compare(t, first, cluster)
			// The lock of a session is not copied, because nothing would release it in the target.
			session, err := proctest.Call(cluster, "session.open", "600000")
			must(t, err)
			_, err = proctest.Call(cluster, "lock.acquire", "held", "me", "0", "session", session.Str)
			must(t, err)
			if code, out, stderr := ctl(t, dir, cluster, "export", "--to", "redis://"+reach(second)); code != 4 ||
				!strings.Contains(out, `a session holds it`) {
				t.Fatalf("exit code %d\n%s%s", code, out, stderr)
			}
			_, err = proctest.Call(cluster, "session.close", session.Str)
			must(t, err)
			compare(t, first, second)
			if keys := compare(t, cluster, second); keys < 5000 {
				t.Errorf("compared only %d keys", keys)
			}
			_, err = proctest.Call(cluster, "flushall")
			must(t, err)
		})
	}
}

// Values that exceed the node's resp.max_bulk are copied in chunks.
func TestImportChunksValuesAboveArgumentLimit(t *testing.T) {
	cluster := startWith(t, []string{"--resp-max-bulk", "64kb"}, proctest.Region{Name: "a", Nodes: 1}).Nodes()[0].RESP
	redis := proctest.RunRedis(t, "--databases", "21")
	c := dial(t, redis)
	pipe(t, c, [][]string{{"setrange", "string", "1000000", "end"}, {"set", "short", strings.Repeat("s", 60_000)}})
	for i := range 200 {
		pipe(t, c, [][]string{
			{"hset", "hash", strconv.Itoa(i), strings.Repeat("v", 1000)},
			{"rpush", "list", strings.Repeat("e", 500+i)},
		})
	}
	if code, out, stderr := ctl(t, t.TempDir(), cluster, "import", "--from", "redis://"+redis); code != 0 {
		t.Errorf("exit code %d\n%s%s", code, out, stderr)
	}
	compare(t, redis, cluster)

	// A full Redis aborts the transaction that adds a chunk. Only the rejected command's reply has the reason.
	full := proctest.RunRedis(t, "--maxmemory", "1")
	_, code, stderr := report(t, t.TempDir(), cluster, "export", "--to", "redis://"+full, "--match", "string")
	if code != 1 || !strings.Contains(stderr, "OOM") {
		t.Errorf("exit code %d\n%s", code, stderr)
	}

	// Verification must skip keys with elements too long for the node, as the copy did.
	long := strings.Repeat("l", 70_000)
	pipe(t, c, [][]string{
		{"rpush", "behind", "short", long},
		{"hset", "field", long, "1"},
		{"select", "20"},
		{"set", "far", "1"},
	})
	r, code, stderr := report(t, t.TempDir(), cluster, "import", "--from", "redis://"+redis)
	if code != 4 || len(r.Skipped) != 2 || r.Skipped[0].Keys != 2 || len(r.Differ) > 0 || r.Total != r.Keys {
		t.Errorf("exit code %d, %+v\n%s", code, r, stderr)
	}
}

// report runs phononctl with -o json.
func report(t *testing.T, dir, addr string, args ...string) (r transfer.Report, code int, stderr string) {
	t.Helper()
	code, out, stderr := ctl(t, dir, addr, append([]string{"-o", "json"}, args...)...)
	if out != "" {
		must(t, json.Unmarshal([]byte(out), &r))
	}
	return r, code, stderr
}

// The report must give a reason for each key that cannot be copied, with and without --dry-run.
func TestImportReportsWhyKeysAreSkipped(t *testing.T) {
	cluster := startCluster(t, proctest.Region{Name: "a", Nodes: 1}).Nodes()[0].RESP
	redis, dir := proctest.RunRedis(t, "--databases", "20"), t.TempDir()
	c := dial(t, redis)
	pipe(t, c, [][]string{
		{"set", "good", "1"}, {"xadd", "stream", "*", "a", "b"}, {"set", strings.Repeat("k", 70_000), "v"},
		{"setrange", "long", "17000000", "end"}, {"hset", "element", "field", strings.Repeat("v", 17_000_000)},
		{"set", "other.lock", "me"},
		{"select", "17"}, {"set", "far", "1"},
	})
	args := []string{"import", "--from", "redis://" + redis, "--exclude", "*.lock"}
	for _, dry := range []bool{true, false} {
		if dry {
			args = append(args, "--dry-run")
		} else {
			args = args[:len(args)-1]
		}
		r, code, stderr := report(t, dir, cluster, args...)
		reasons := map[string]string{}
		for _, s := range r.Skipped {
			reasons[s.Reason] = strings.Join(s.Examples, " ")
		}
		for reason, key := range map[string]string{
			"the key is longer than the target takes":                            `"kkk`,
			"the string is longer than the 16777216 bytes that the target takes": `"long"`,
			"an element is longer than the 16777216 bytes that the target takes": `"element"`,
			"the target has no such database":                                    "database 17",
		} {
			if !strings.Contains(reasons[reason], key) && !(dry && key == `"element"`) { // --dry-run does not read the elements
				t.Errorf("dry %v: %s: %q lacks %s", dry, reason, reasons[reason], key)
			}
		}
		if code != 4 || r.DryRun != dry || r.Excluded != 1 || !strings.Contains(stderr, "cannot be copied") {
			t.Errorf("exit code %d, %+v\n%s", code, r, stderr)
		}
		n, err := proctest.Call(cluster, "dbsize")
		must(t, err)
		if n.Int != map[bool]int64{true: 0, false: 2}[dry] {
			t.Errorf("dry %v: %d keys", dry, n.Int)
		}
	}
}

// By default a conflicting key stops the import; --skip keeps it, and --replace overwrites it.
func TestImportOverwritesKeysOnlyWithReplace(t *testing.T) {
	cluster := startCluster(t, proctest.Region{Name: "a", Nodes: 1}).Nodes()[0].RESP
	redis, dir := proctest.RunRedis(t), t.TempDir()
	pipe(t, dial(t, redis), [][]string{
		{"set", "equal", "1"},
		{"set", "key", "old"},
		{"select", "1"},
		{"hset", "new", "a", "b"},
	})
	pipe(t, dial(t, cluster), [][]string{{"set", "equal", "1"}, {"lpush", "key", "new"}})
	has := func(want string) {
		t.Helper()
		if v, err := proctest.Call(cluster, "type", "key"); err != nil || v.Str != want {
			t.Errorf("the key is a %s, not a %s: %v", v.Str, want, err)
		}
	}
	args := []string{"import", "--from", "redis://" + redis}
	if _, code, stderr := report(t, dir, cluster, args...); code != 1 ||
		!strings.Contains(stderr, `another value: database 0 "key"`) || !strings.Contains(stderr, "--replace") {
		t.Errorf("exit code %d\n%s", code, stderr)
	}
	has("list")
	if r, code, stderr := report(t, dir, cluster, append(args, "--skip")...); code != 0 || r.Equal+r.Copied != 2 ||
		len(r.Skipped) != 1 || r.Skipped[0].Keys != 1 {
		t.Errorf("exit code %d, %+v\n%s", code, r, stderr)
	}
	has("list")
	if r, code, stderr := report(t, dir, cluster, append(args, "--replace")...); code != 0 || r.Copied != 3 {
		t.Errorf("exit code %d, %+v\n%s", code, r, stderr)
	}
	has("string")
	compare(t, redis, cluster)
	// Copy one database into another one.
	if r, code, stderr := report(t, dir, cluster, append(args, "--db", "1:5", "--db", "7")...); code != 0 ||
		r.Copied != 1 || !strings.Contains(stderr, "no keys in database 7") {
		t.Errorf("exit code %d, %+v\n%s", code, r, stderr)
	}
	if v := pipe(t, dial(t, cluster), [][]string{{"select", "5"}, {"hget", "new", "a"}})[1]; v.Str != "b" {
		t.Errorf("database 5 has %v", v)
	}
}

// Keys that expire during or soon after the copy must expire in the cluster, too.
func TestKeysExpiringDuringImportExpireInCluster(t *testing.T) {
	cluster, redis := startCluster(t, proctest.Region{Name: "a", Nodes: 1}).Nodes()[0].RESP, proctest.RunRedis(t)
	var commands [][]string
	for i := range 20_000 {
		commands = append(commands, []string{"set", fmt.Sprint("key", i), "v", "px", strconv.Itoa(100 + i/10)})
	}
	pipe(t, dial(t, redis), commands)
	began := time.Now()
	if code, out, stderr := ctl(t, t.TempDir(), cluster, "import", "--from", "redis://"+redis); code != 0 {
		t.Errorf("exit code %d\n%s%s", code, out, stderr)
	}
	until(t, func() error {
		v, err := proctest.Call(cluster, "dbsize")
		if err == nil && v.Int != 0 {
			err = fmt.Errorf("%d keys are left after %v", v.Int, time.Since(began))
		}
		return err
	})
}

// Import and export are killed several times. Each rerun must resume the copy, and no reader may ever see a
// partial value.
func TestKilledCopyResumesWithoutPartialValues(t *testing.T) {
	cluster, dir := startCluster(t, proctest.Region{Name: "a", Nodes: 1}).Nodes()[0].RESP, t.TempDir()
	first, second := proctest.RunRedis(t), proctest.RunRedis(t)
	fill(t, first, 30_000, 2)
	large(t, first)
	for _, way := range []struct{ from, to, verb, flag, redis string }{
		{from: first, to: cluster, verb: "import", flag: "--from", redis: first},
		{from: cluster, to: second, verb: "export", flag: "--to", redis: second},
	} {
		args := []string{way.verb, way.flag, "redis://" + way.redis}
		c := dial(t, way.to)
		size := func() int64 { // the number of keys in the target
			replies := pipe(t, c, [][]string{{"llen", "large.list"}, {"select", "3"}, {"dbsize"}, {"select", "0"}, {"dbsize"}})
			if n := replies[0].Int; n != 0 && n != 30_000 {
				t.Errorf("a reader sees %d of 30000 elements", n)
			}
			return replies[2].Int + replies[4].Int
		}
		for kills := int64(1); kills <= 5; kills++ {
			var says strings.Builder
			cmd := exec.Command(phononctl, append([]string{"--addr", cluster}, args...)...)
			cmd.Dir, cmd.Stderr = dir, &says
			p, err := proctest.StartProcess(cmd)
			must(t, err)
			for size() < kills*5_000 {
				select {
				case <-p.Done():
					t.Fatalf("phononctl exited before it was killed:\n%s", says.String())
				default:
				}
			}
			if kills == 3 { // interrupt one run with SIGINT, as ctrl-C does
				must(t, cmd.Process.Signal(syscall.SIGINT))
				<-p.Done()
				if !strings.Contains(says.String(), "rerun the same command to resume") {
					t.Errorf("after an interrupt:\n%s", says.String())
				}
			}
			p.Kill()
			if !strings.Contains(says.String(), "Resuming the interrupted copy") && kills == 4 {
				t.Errorf("after an interrupt, the copy restarted instead of resuming:\n%s", says.String())
			}
		}
		r, code, stderr := report(t, dir, cluster, args...)
		if code != 0 || !strings.Contains(stderr, "Resuming") || r.Total < 30_000 || r.Keys < r.Total {
			t.Errorf("exit code %d, %+v\n%s", code, r, stderr)
		}
		// The temporary keys of a killed run expire within 30 s. Delete them now, because compare would find them.
		for _, k := range pipe(t, c, [][]string{{"keys", "*}phononctl-*"}})[0].Elems {
			if ttl := pipe(t, c, [][]string{{"pttl", k.Str}, {"del", k.Str}})[0].Int; ttl == -1 || ttl > 30_000 {
				t.Errorf("temporary key %s has TTL %d ms, want at most 30 s", k.Str, ttl)
			}
		}
		compare(t, way.from, way.to)
	}
}

// A copy survives the loss of a node. It fails if the Redis restarts, which invalidates the SCAN cursors.
func TestImportSurvivesNodeLossButNotRedisRestart(t *testing.T) {
	c := startCluster(t, proctest.Region{Name: "a", Nodes: 2}, proctest.Region{Name: "b", Nodes: 2})
	nodes, dir := c.Nodes(), t.TempDir()
	ctx, cancel := context.WithTimeout(context.Background(), proctest.Timeout)
	defer cancel()
	redis, err := proctest.StartRedis(ctx, t.TempDir(), "--requirepass", "secret")
	must(t, err)
	defer redis.Kill()
	_, port, _ := strings.Cut(redis.Addr, ":")
	full, err := proctest.DialAs(redis.Addr, "secret")
	must(t, err)
	defer full.Close()
	const keys = 60_000
	var commands [][]string
	for i := range keys {
		commands = append(commands, []string{"set", fmt.Sprint("key", i), "v"})
	}
	pipe(t, full, commands)

	url, addrs := "redis://"+redis.Addr, nodes[0].RESP+","+nodes[1].RESP+","+nodes[2].RESP
	if code, _, stderr := ctl(t, dir, addrs, "import", "--from", url); code != 1 ||
		!strings.Contains(stderr, "NOAUTH") || !strings.Contains(stderr, "PHONONCTL_REDIS_PASSWORD") {
		t.Errorf("without a password: exit code %d\n%s", code, stderr)
	}
	t.Setenv("PHONONCTL_REDIS_PASSWORD", "secret")
	watch := dial(t, nodes[3].RESP)
	half := func() error {
		if n := pipe(t, watch, [][]string{{"dbsize"}})[0].Int; n < keys/3 {
			return fmt.Errorf("the target has only %d keys", n)
		}
		return nil
	}
	killed := make(chan error, 1)
	go func() {
		err := proctest.Until(ctx, half)
		killed <- errors.Join(err, nodes[0].Kill())
	}()
	r, code, stderr := report(t, dir, addrs, "import", "--from", url)
	must(t, <-killed)
	if code != 0 || r.Compared != keys {
		t.Fatalf("a node was killed: exit code %d, %+v\n%s", code, r, stderr)
	}

	_, err = proctest.Call(nodes[3].RESP, "flushall")
	must(t, err)
	go func() {
		err := proctest.Until(ctx, half)
		redis.Kill()
		again, err2 := proctest.StartProcess(exec.Command("redis-server", "--port", port, "--bind", "127.0.0.1",
			"--save", "", "--requirepass", "secret"))
		if err = errors.Join(err, err2); err == nil {
			t.Cleanup(func() { again.Kill() })
		}
		killed <- err
	}()
	_, code, stderr = report(t, dir, addrs, "import", "--from", url)
	must(t, <-killed)
	if code != 1 || !strings.Contains(stderr, "was restarted or replaced during the copy") {
		t.Errorf("after a source restart: exit code %d\n%s", code, stderr)
	}
	files, err := filepath.Glob(filepath.Join(dir, "phononctl-import-*.json"))
	if err != nil || len(files) != 1 {
		t.Fatalf("state files = %q, %v; want one", files, err)
	}
	if text, err := os.ReadFile(files[0]); err != nil || strings.Contains(string(text), "secret") {
		t.Errorf("state file is unreadable or contains the password: %s, %v", text, err)
	}
	_, code, stderr = report(t, dir, addrs, "import", "--from", url, "--allow-partial") // it has restarted empty
	if code != 0 || !strings.Contains(stderr, "the source is another server, or was restarted since") {
		t.Errorf("exit code %d\n%s", code, stderr)
	}
}

// A second ctrl-C must kill phononctl even if a server hangs.
func TestSecondInterruptExitsImmediately(t *testing.T) {
	cluster := startCluster(t, proctest.Region{Name: "a", Nodes: 1}).Nodes()[0].RESP
	silent, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	defer silent.Close()
	cmd := exec.Command(phononctl, "--addr", cluster, "import", "--from", "redis://"+silent.Addr().String())
	cmd.Dir = t.TempDir()
	p, err := proctest.StartProcess(cmd)
	must(t, err)
	conn, err := silent.Accept()
	must(t, err)
	defer conn.Close()
	_, err = conn.Read(make([]byte, 1)) // phononctl has sent a command
	must(t, err)
	until(t, func() error {
		select {
		case <-p.Done():
			return nil
		default:
			cmd.Process.Signal(os.Interrupt)
			return errors.New("phononctl is still running")
		}
	})
	if cmd.ProcessState.Exited() {
		t.Errorf("phononctl exited with code %d, want death by signal", cmd.ProcessState.ExitCode())
	}
}

// A node of a Redis Cluster rejects a transaction whose keys span slots.
func TestImportFromRedisClusterNode(t *testing.T) {
	bus, err := proctest.FreeAddr()
	must(t, err)
	_, port, _ := strings.Cut(bus, ":")
	redis := proctest.RunRedis(t, "--cluster-enabled", "yes", "--cluster-port", port)
	c := dial(t, redis)
	pipe(t, c, [][]string{{"cluster", "addslotsrange", "0", "16383"}})
	cluster := startCluster(t, proctest.Region{Name: "a", Nodes: 1}).Nodes()[0].RESP
	until(t, func() error {
		_, err := c.Must("set", "a", "1")
		return err
	})
	pipe(t, c, [][]string{{"hset", "b", "field", "2"}})
	if r, code, stderr := report(t, t.TempDir(), cluster, "import", "--from", "redis://"+redis); code != 0 ||
		r.Copied != 2 || r.Compared != 2 {
		t.Errorf("exit code %d, %+v\n%s", code, r, stderr)
	}
}
