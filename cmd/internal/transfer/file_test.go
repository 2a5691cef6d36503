package transfer_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/redis/go-redis/v9"

	"phonond/cmd/internal/infile"
	"phonond/cmd/internal/transfer"
	"phonond/scripts/harness/proctest"
)

// save makes a Redis write its RDB file, and returns the path.
func save(t *testing.T, addr string) string {
	t.Helper()
	replies := pipe(t, dial(t, addr), [][]string{{"save"}, {"config", "get", "dir"}})
	return filepath.Join(replies[1].Elems[1].Str, "dump.rdb")
}

// reasons returns the examples of a report by reason.
func reasons(list []transfer.Keys) map[string]string {
	m := map[string]string{}
	for _, k := range list {
		m[k.Reason] = strings.Join(k.Examples, ", ")
	}
	return m
}

func TestImportFromFile(t *testing.T) {
	cluster := startWith(t, []string{"--resp-max-bulk", "1mb"}, proctest.Region{Name: "a", Nodes: 1}).Nodes()[0].RESP
	source, target := proctest.RunRedis(t, "--databases", "20"), dial(t, cluster)
	fill(t, source, 4000, 4)
	file := save(t, source)
	keys := func(db string) int64 { return pipe(t, target, [][]string{{"select", db}, {"dbsize"}})[1].Int }
	run := func(name string, test func(t *testing.T, dir string)) {
		t.Run(name, func(t *testing.T) {
			pipe(t, target, [][]string{{"flushall"}})
			test(t, t.TempDir())
		})
	}

	run("a defect at the end stops all writes", func(t *testing.T, dir string) {
		data, err := os.ReadFile(file)
		must(t, err)
		data[len(data)-1]++
		must(t, os.WriteFile(filepath.Join(dir, "bad.rdb"), data, 0o600))
		code, _, stderr := ctl(t, dir, cluster, "import", "--from", "bad.rdb")
		if want := fmt.Sprintf("bad.rdb: offset %d: the checksum is", len(data)-8); code != 1 ||
			!strings.Contains(stderr, want) || keys("0") != 0 {
			t.Errorf("exit code %d, %d keys\n%s", code, keys("0"), stderr)
		}
	})

	run("filters", func(t *testing.T, dir string) {
		args := []string{"import", "--from", file, "--db", "3:5", "--match", "key.1???", "--exclude", "*7"}
		for _, want := range []int64{0, 900} {
			r, code, stderr := report(t, dir, cluster, append(args, "--dry-run="+strconv.FormatBool(want == 0))...)
			if code != 0 || r.Copied != 900 || r.Excluded != 1100 || keys("5") != want || keys("0")+keys("3") != 0 {
				t.Errorf("exit code %d, %d keys, %+v\n%s", code, keys("5"), r, stderr)
			}
		}
	})

	run("resume", func(t *testing.T, dir string) {
		ctx, interrupt := context.WithCancel(t.Context())
		state := filepath.Join(dir, "state.json")
		if _, err := copyFile(ctx, t, file, cluster, state, interrupt); !errors.Is(err, context.Canceled) {
			t.Fatal(err)
		}
		var said []string
		o := fileOptions(t, file, cluster, state, nil)
		o.Log = func(s string) { said = append(said, s) }
		r, err := transfer.New(o).Run(t.Context())
		if err != nil || r.Keys != 4000 || r.Compared != 4000 ||
			!slices.Equal(said, []string{"Resuming the interrupted copy after 1000 keys."}) {
			t.Errorf("%+v, %v, %q", r, err, said)
		}
		compare(t, source, cluster)
	})

	run("overwritten", func(t *testing.T, dir string) {
		data, err := os.ReadFile(file)
		must(t, err)
		file := filepath.Join(dir, "dump.rdb")
		must(t, os.WriteFile(file, data, 0o600))
		_, err = copyFile(t.Context(), t, file, cluster, "", func() { os.Truncate(file, 100) })
		if err == nil || !strings.Contains(err.Error(), "it was modified during the import") {
			t.Error(err)
		}
	})

	run("large values", func(t *testing.T, dir string) {
		c := dial(t, source)
		commands := [][]string{{"flushall"}, {"setrange", "string", "2000000", "end"}, {"pexpireat", "string", farFuture}}
		for i := range 2500 {
			n, long := strconv.Itoa(i), strconv.Itoa(i)+strings.Repeat("x", 250)
			commands = append(commands, [][]string{
				{"rpush", "list", long},
				{"sadd", "set", long},
				{"hset", "hash", n, long},
				{"zadd", "zset", n, long},
				{"xadd", "stream", "*", "f", long},
			}...)
		}
		pipe(t, c, commands)
		if r, code, stderr := report(t, dir, cluster, "import", "--from", save(t, source)); code != 0 || r.Compared != 6 {
			t.Errorf("exit code %d, %+v\n%s", code, r, stderr)
		}
		compare(t, source, cluster)
	})

	run("limits", func(t *testing.T, dir string) {
		long := strings.Repeat("v", 2<<20)
		pipe(t, dial(t, source), [][]string{
			{"flushall"}, {"config", "set", "rdbcompression", "no"}, {"set", "good", "1"},
			{"setrange", "string", "17000000", "end"},
			{"hset", "hash", "field", long}, {"xadd", "stream", "*", "field", long}, {"select", "17"}, {"set", "far", "1"},
		})
		for _, mode := range []string{"--dry-run=true", "--dry-run=false"} {
			r, code, stderr := report(t, dir, cluster, "import", "--from", save(t, source), mode)
			if want := (map[string]string{
				"the string is longer than the 16777216 bytes that the target takes": `database 0 "string"`,
				"an element is longer than the 1048576 bytes that the target takes":  `database 0 "hash"`,
				"the value is longer than the 1048576 bytes that the target takes":   `database 0 "stream"`,
				"the target has no such database":                                    `database 17 "*"`,
			}); code != 4 || r.Copied != 1 || len(r.Differ) > 0 || fmt.Sprint(reasons(r.Skipped)) != fmt.Sprint(want) {
				t.Errorf("exit code %d, %+v\n%s", code, r, stderr)
			}
		}
	})

	run("expiry", func(t *testing.T, dir string) {
		const data = "REDIS0011" +
			"\xfc\x01\x00\x00\x00\x00\x00\x00\x00\x00\x03old\x01v" +
			"\xfc\x7b\xd8\xc3\x2c\xbb\x03\x00\x00\x00\x03new\x01v" +
			"\xff\x00\x00\x00\x00\x00\x00\x00\x00"
		must(t, os.WriteFile(filepath.Join(dir, "dump.rdb"), []byte(data), 0o600))
		r, code, stderr := report(t, dir, cluster, "import", "--from", "dump.rdb")
		if code != 0 || r.Copied != 1 || r.Gone != 1 || !strings.Contains(stderr, "no checksum") {
			t.Errorf("exit code %d, %+v\n%s", code, r, stderr)
		}
		// Only Redis keeps the exact time. A cluster slews its wall time, which moves PEXPIRETIME by a millisecond.
		exact := proctest.RunRedis(t)
		_, err := copyFile(t.Context(), t, filepath.Join(dir, "dump.rdb"), exact, filepath.Join(dir, "state"), nil)
		must(t, err)
		if at := pipe(t, dial(t, exact), [][]string{{"pexpiretime", "new"}})[0].Int; at != 4102444800123 {
			t.Errorf("in Redis, the key expires at %d", at)
		}
		if at := pipe(t, target, [][]string{{"select", "0"}, {"expiretime", "new"}})[1].Int; at != 4102444800 {
			t.Errorf("in the cluster, the key expires at %d", at)
		}
	})
}

// fileOptions returns the options for copying a file with one worker. If midway is not nil, it is called when the
// first key of the second page is sent.
func fileOptions(t *testing.T, path, addr, state string, midway func()) transfer.Options {
	file, err := infile.Open(t.Context(), path, nil)
	must(t, err)
	t.Cleanup(file.Close)
	var restores atomic.Int64
	return transfer.Options{
		File:    file,
		State:   state,
		Workers: 1,
		To: transfer.Server{ID: "cluster", Open: func(db int, _ transfer.ConnectHook) *redis.Client {
			return redis.NewClient(&redis.Options{
				DB:          db,
				Protocol:    2,
				ReadTimeout: proctest.Timeout,
				Dialer: func(context.Context, string, string) (net.Conn, error) {
					conn, err := net.Dial("tcp", addr)
					return spy{conn, func(sent []byte) {
						if restores.Add(int64(bytes.Count(sent, []byte("\nrestore\r")))) > 1000 && midway != nil {
							midway()
						}
					}}, err
				},
			})
		}},
	}
}

func copyFile(ctx context.Context, t *testing.T, path, addr, state string, midway func()) (transfer.Report, error) {
	return transfer.New(fileOptions(t, path, addr, state, midway)).Run(ctx)
}

// spy is a connection that shows what is written to it.
type spy struct {
	net.Conn
	see func([]byte)
}

func (s spy) Write(b []byte) (int, error) {
	s.see(b)
	return s.Conn.Write(b)
}
