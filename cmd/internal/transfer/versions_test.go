package transfer_test

import (
	"cmp"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"phonond/cmd/internal/transfer"
	"phonond/redisproto/externalredis"
	"phonond/scripts/harness/proctest"
)

var (
	servers = flag.String("servers", "", "the programs that TestImportFromServerVersions runs, separated by spaces")
	update  = flag.Bool("update", false, "make TestImportFromServerVersions rewrite the golden files")
)

// golden has an RDB file of each server version, and what that server replied about its contents.
const golden = "rdbfile/testdata"

const farFuture = "4102444800000" // 2100-01-01, in Unix ms

// everyEncoding has a command on each line. A server may lack those after "?". LONG is too long for a compact
// encoding.
const everyEncoding = `
set string text
set compressed LONG
mset int8 -7 int16 -3000 int32 2000000000 int64 9000000000
set expires v
pexpireat expires ` + farFuture + `
rpush list a 0 12 13 -100 4000 -30000 8000000 -2000000000 9000000000000 LONG
sadd intset16 1 -2
sadd intset64 1 -9000000000
sadd set.small a b 3
sadd set.large a 3 LONG
hmset hash.small a 1 b two
hmset hash.large a 1 b LONG
zadd zset.small 1 a -2.5 b inf c -inf d
zadd zset.large 1e300 a 0.1 LONG inf c -inf d
pfadd hyperloglog a b c
? xadd stream 1-1 a 1 b 2
? xadd stream 1-2 a 3 b 4
? xadd stream 2-0 other LONG
? xadd stream 3-0 a 5 b 6
? xdel stream 1-2
? xgroup create stream group 0
? xreadgroup group group alice count 2 streams stream >
? xgroup create stream.empty group $ mkstream
? xadd stream.released 1-1 a 1
? xgroup create stream.released group 0
? xreadgroup group group bob streams stream.released >
? xnack stream.released group fail ids 1 1-1
? xadd stream.idempotent idmp producer first * a 1
hmset fields.small a 1 b 2
? hpexpireat fields.small ` + farFuture + ` fields 1 a
hmset fields.large a 1 b LONG c 3
? hpexpireat fields.large ` + farFuture + ` fields 2 b c
? vadd vectors values 2 1 0 a
? arset array 0 short 1 3.5 LONG
? function load LIBRARY
select 9
set other database
? config set maxmemory-policy allkeys-lfu`

const library = "#!lua name=library\nredis.register_function('f', function() return 1 end)"

// contents describes what an import carries over from a server, and names the keys of other types.
func contents(t *testing.T, addr string) (lines []string) {
	c := dial(t, addr)
	for _, db := range []string{"0", "9"} {
		for _, k := range pipe(t, c, [][]string{{"select", db}, {"keys", "*"}})[1].Elems {
			texts, ttls, when := readValues(t, c, []string{k.Str})
			kind, _, _ := strings.Cut(texts[0], "[")
			if readers[kind] == nil {
				lines = append(lines, skippedLine(kind, keyName(db, k.Str)))
				continue
			}
			line := keyName(db, k.Str) + " " + texts[0]
			switch kind {
			case "zset": // versions format scores differently
				list := flatten(pipe(t, c, [][]string{{"zrange", k.Str, "0", "-1", "withscores"}})[0])
				externalredis.TidyScores(list)
				line = fmt.Sprintf("%s zset%q", keyName(db, k.Str), list)
			case "stream":
				for _, g := range pipe(t, c, [][]string{{"xinfo", "groups", k.Str}})[0].Elems {
					line += fmt.Sprintf(", %s at %s with %d consumers and %d pending",
						g.Elems[1].Str, g.Elems[7].Str, g.Elems[3].Int, g.Elems[5].Int)
				}
			case "hash":
				v, err := c.Do("hpttl", k.Str, "fields", "2", "a", "b")
				must(t, err)
				if !v.IsError() && max(v.Elems[0].Int, v.Elems[1].Int) > 0 {
					lines = append(lines, "incomplete: "+keyName(db, k.Str))
				}
			}
			if ttls[0] >= 0 {
				expires := when[0].Add(time.Duration(ttls[0]) * time.Millisecond)
				line += ", expires " + expires.Round(time.Minute).UTC().Format(time.DateTime)
			}
			lines = append(lines, line)
		}
	}
	v, err := c.Do("function", "list", "withcode")
	must(t, err)
	for _, l := range v.Elems {
		lines = append(lines, fmt.Sprintf("library %q", l.Elems[len(l.Elems)-1].Str))
	}
	slices.Sort(lines)
	return lines
}

func keyName(db, key string) string { return "database " + db + " " + strconv.Quote(key) }

func skippedLine(kind, key string) string {
	return "not copied: the target has no values of type " + kind + ": " + key
}

// checkImport imports into an emptied cluster. Its contents and the report together must give the source's contents.
func checkImport(t *testing.T, cluster, from string, want []string) {
	t.Helper()
	pipe(t, dial(t, cluster), [][]string{{"flushall"}, {"function", "flush"}})
	r, code, stderr := report(t, t.TempDir(), cluster, "import", "--from", from)
	got := contents(t, cluster)
	for _, k := range r.Skipped {
		got = append(got, "not copied: "+k.Reason+": "+strings.Join(k.Examples, ", "))
	}
	for _, k := range r.Incomplete {
		for _, key := range k.Examples {
			got = append(got, "incomplete: "+key)
		}
	}
	slices.Sort(got)
	if !slices.Equal(got, want) {
		t.Errorf("from %s, got:\n%s\nwant:\n%s", from, strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
	misnamed := slices.ContainsFunc(r.Libraries, func(l transfer.Library) bool {
		return l != transfer.Library{Name: "library"}
	})
	if code != 4*min(len(r.Skipped)+len(r.Incomplete), 1) || len(r.Differ) > 0 || r.Compared != r.Copied || misnamed {
		t.Errorf("from %s: exit code %d, %+v\n%s", from, code, r, stderr)
	}
}

func TestImportOfGoldenFiles(t *testing.T) {
	cluster := startCluster(t, proctest.Region{Name: "a", Nodes: 1}).Nodes()[0].RESP
	files, err := filepath.Glob(filepath.Join(golden, "*.rdb"))
	if err != nil || len(files) == 0 {
		t.Fatalf("no golden files: %v", err)
	}
	for _, file := range files {
		want, err := os.ReadFile(strings.TrimSuffix(file, ".rdb") + ".txt")
		must(t, err)
		file, err = filepath.Abs(file)
		must(t, err)
		checkImport(t, cluster, file, strings.Split(strings.TrimSpace(string(want)), "\n"))
	}
}

// Each server is imported directly and through its file: first with every encoding, then with many keys and large
// values.
func TestImportFromServerVersions(t *testing.T) {
	if *servers == "" {
		t.Skip("needs other servers: run make import-versions")
	}
	cluster := startCluster(t, proctest.Region{Name: "a", Nodes: 1}).Nodes()[0].RESP
	for program := range strings.FieldsSeq(*servers) {
		t.Run(filepath.Base(filepath.Dir(filepath.Dir(program))), func(t *testing.T) {
			bin := t.TempDir()
			must(t, os.Symlink(program, filepath.Join(bin, "redis-server")))
			t.Setenv("PATH", bin)
			redis, err := proctest.StartRedis(t.Context(), t.TempDir()) // RunRedis accepts only 7.0
			must(t, err)
			t.Cleanup(func() { redis.Kill() })
			server := redis.Addr
			c := dial(t, server)
			for line := range strings.Lines(strings.TrimSpace(everyEncoding)) {
				command, optional := strings.CutPrefix(line, "? ")
				args := strings.Fields(command)
				for i, arg := range args {
					args[i] = strings.NewReplacer("LONG", strings.Repeat("long", 20), "LIBRARY", library).Replace(arg)
				}
				v, err := c.Do(args...)
				must(t, err)
				if v.IsError() && !optional {
					t.Fatalf("%s: %s", command, v.Str)
				}
			}
			want, file := contents(t, server), save(t, server)
			checkImport(t, cluster, "redis://"+server, want)
			checkImport(t, cluster, file, want)
			if *update {
				writeGolden(t, c, file, want)
			}

			pipe(t, c, [][]string{{"flushall"}, {"select", "0"}})
			fill(t, server, 5000, 5)
			large(t, server)
			v, err := c.Do("hpexpireat", "large}hash", farFuture, "fields", "1", "29999.5")
			must(t, err)
			for _, from := range []string{"redis://" + server, save(t, server)} {
				pipe(t, dial(t, cluster), [][]string{{"flushall"}})
				r, _, stderr := report(t, t.TempDir(), cluster, "import", "--from", from)
				if r.Compared < 5000 || r.Compared != r.Total || len(r.Differ) > 0 || len(r.Incomplete) != len(v.Elems) {
					t.Errorf("from %s: %+v\n%s", from, r, stderr)
				}
			}
		})
	}
}

func writeGolden(t *testing.T, c *proctest.Conn, file string, contents []string) {
	info := externalredis.Info(pipe(t, c, [][]string{{"info", "server"}})[0].Str)
	version := strings.Split(cmp.Or(info["valkey_version"], info["redis_version"]), ".")
	path := filepath.Join(golden, cmp.Or(info["server_name"], "redis")+"-"+version[0]+"."+version[1])
	data, err := os.ReadFile(file)
	must(t, err)
	must(t, os.WriteFile(path+".rdb", data, 0o644))
	must(t, os.WriteFile(path+".txt", []byte(strings.Join(contents, "\n")+"\n"), 0o644))
}
