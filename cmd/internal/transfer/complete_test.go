package transfer_test

import (
	"bytes"
	"compress/gzip"
	"context"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"phonond/client/clienttest"
	"phonond/cluster/shared/pki"
	"phonond/cmd/internal/transfer"
	"phonond/scripts/harness/proctest"
)

// scenario is a test with an empty cluster and a working directory.
type scenario struct {
	*testing.T
	cluster, dir string
}

func runScenarios(t *testing.T, flags []string, tests map[string]func(scenario)) {
	cluster := startWith(t, flags, proctest.Region{Name: "a", Nodes: 1}).Nodes()[0].RESP
	for name, test := range tests {
		t.Run(name, func(t *testing.T) {
			s := scenario{t, cluster, t.TempDir()}
			s.do(cluster, "flushall")
			test(s)
		})
	}
}

// do sends commands, and returns the strings in the last reply.
func (s scenario) do(addr string, lines ...string) []string {
	s.Helper()
	var commands [][]string
	for _, line := range lines {
		commands = append(commands, strings.Fields(line))
	}
	return flatten(pipe(s.T, dial(s.T, addr), commands)[len(lines)-1])
}

// expect runs phononctl, and checks its exit code, its output, and the keys of the cluster afterwards.
func (s scenario) expect(stdin io.Reader, args string, code int, text, keys string) {
	s.Helper()
	cmd := exec.Command(phononctl, strings.Fields("--addr "+s.cluster+" "+args)...)
	cmd.Dir, cmd.Stdin = s.dir, stdin
	out, err := cmd.CombinedOutput()
	got := strings.Join(slices.Sorted(slices.Values(s.do(s.cluster, "keys *"))), " ")
	if cmd.ProcessState.ExitCode() != code || !strings.Contains(string(out), text) || got != keys {
		s.Errorf("%s: %v, keys %.80q; want exit code %d, %q and keys %q\n%s", args, err, got, code, text, keys, out)
	}
}

func (s scenario) write(name, data string) {
	must(s.T, os.WriteFile(filepath.Join(s.dir, name), []byte(data), 0o600))
}

func (s scenario) read(path string) string {
	data, err := os.ReadFile(path)
	must(s.T, err)
	return string(data)
}

func (s scenario) freeAddr() (addr, port string) {
	addr, err := proctest.FreeAddr()
	must(s.T, err)
	_, port, _ = net.SplitHostPort(addr)
	return addr, port
}

func gzipped(data string) string {
	var b bytes.Buffer
	z, _ := gzip.NewWriterLevel(&b, gzip.BestSpeed)
	io.WriteString(z, data)
	z.Close()
	return b.String()
}

// rdbOf returns an RDB file without a checksum that has the key "a" and the given records.
func rdbOf(records string) string {
	return "REDIS0010\x00\x01a\x01v" + records + "\xff" + strings.Repeat("\x00", 8)
}

func TestImportIsCompleteOrFails(t *testing.T) {
	runScenarios(t, nil, map[string]func(scenario){
		"sentinel":          scenario.sentinel,
		"sentinel with TLS": scenario.sentinelWithTLS,
		"append-only file":  scenario.appendOnly,
		"replica":           scenario.replica,
		"gaps of servers":   scenario.serverGaps,
		"gaps of files":     scenario.fileGaps,
		"late changes":      scenario.lateChanges,
		"selection":         scenario.selection,
		"member TTLs":       scenario.memberTTLs,
		"streams":           scenario.streams,
		"bad key":           scenario.badKey,
		"deleted keys":      scenario.deletedKeys,
		"private CA":        scenario.privateCA,
		"differences":       scenario.differences,
	})
}

func TestClusterEnabledPhonondIsNotARedisCluster(t *testing.T) {
	runScenarios(t, []string{"--resp-cluster-enabled=true"}, map[string]func(scenario){"import": func(s scenario) {
		s.write("dump.rdb", rdbOf(""))
		s.expect(nil, "import --from dump.rdb", 0, "1 key", "a")
	}})
}

// startSentinel runs a Sentinel until the test ends, and returns its address.
func (s scenario) startSentinel(config string, flags ...string) string {
	addr, port := s.freeAddr()
	host, _, _ := net.SplitHostPort(addr)
	s.write("sentinel.conf", config)
	args := []string{filepath.Join(s.dir, "sentinel.conf"), "--bind", host, "--port", port}
	p, err := proctest.StartProcess(exec.Command("redis-server", append(append(args, flags...), "--sentinel")...))
	must(s.T, err)
	s.Cleanup(func() { p.Kill() })
	until(s.T, func() error { _, err := proctest.Call(addr, "ping"); return err })
	return addr
}

func monitor(name, addr string) string {
	return "sentinel monitor " + name + " " + strings.Replace(addr, ":", " ", 1) + " 1\n"
}

func (s scenario) sentinel() {
	one, two, sentinel := proctest.RunRedis(s), proctest.RunRedis(s), s.startSentinel("")
	s.do(one, "set a 1")
	s.do(two, "set b 1", "select 1", "set c 1", "config set requirepass secret")
	from := "import --from redis://" + sentinel
	withPassword := "import --from redis://:secret@" + sentinel + "?master_name=two"
	s.expect(nil, from, 1, "monitors no master", "")
	s.do(sentinel, monitor("one", one))
	s.expect(nil, from, 0, one, "a")
	s.do(sentinel, monitor("two", two), "sentinel set two auth-pass secret")
	s.expect(nil, from, 1, `["one" "two"]`, "a")
	s.expect(nil, from+"?master_name=three", 1, `["one" "two"]`, "a")
	s.expect(nil, from+"?master_name=two", 1, "PHONONCTL_REDIS_PASSWORD", "a")
	s.expect(nil, "import --from redis://"+one+"?master_name=one", 1, "is not a Sentinel", "a")
	s.expect(nil, withPassword+"&db=0", 0, "1 key", "a b")
	s.do(two, "auth secret", "acl setuser reader on >word +@all ~*")
	s.expect(nil, "import --from redis://reader:word@"+sentinel+"?master_name=two", 0, "2 keys of the source", "a b")
	s.do(sentinel, "acl setuser default >secret")
	s.expect(nil, withPassword, 0, "2 keys of the source", "a b")
	s.do(sentinel, "auth secret", "acl setuser default resetpass >other", "acl setuser watcher on >third +@all")
	s.expect(nil, withPassword, 1, "PHONONCTL_SENTINEL_PASSWORD", "a b")
	s.Setenv("PHONONCTL_SENTINEL_PASSWORD", "other")
	s.expect(nil, withPassword+" --db 1:0", 0, "1 key", "a b c")
	s.Setenv("PHONONCTL_SENTINEL_PASSWORD", "third")
	s.expect(nil, "export --to redis://"+sentinel+"?master_name=one&sentinel_username=watcher", 0, one, "a b c")
	if keys := s.do(one, "keys *"); len(keys) != 3 {
		s.Errorf("after the export, the master has %q", keys)
	}
}

func (s scenario) sentinelWithTLS() {
	master, masterPort := s.freeAddr()
	sentinel, sentinelPort := s.freeAddr()
	host, _, _ := net.SplitHostPort(master)
	s.createCertificates(host)
	s.do(proctest.RunRedis(s, s.tlsFlags(masterPort, "no")...), "set a 1")
	s.startSentinel(monitor("one", master), s.tlsFlags(sentinelPort, "no")...)
	s.expect(nil, "import --from rediss://"+sentinel, 1, "certificate", "")
	s.expect(nil, "import --from rediss://"+sentinel+"?ssl_ca_certs=ca.crt", 0, master, "a")
	s.Setenv("SSL_CERT_FILE", s.dir+"/ca.crt")
	s.expect(nil, "import --from rediss://"+sentinel, 0, master, "a")
}

// createCertificates writes the files of a CA, a server and a client.
func (s scenario) createCertificates(host string) {
	ca, _, err := pki.Open(s.dir+"/ca", "test", pki.For(time.Hour))
	must(s.T, err)
	must(s.T, ca.Server(s.dir+"/server", []string{host}, pki.For(time.Hour)))
	must(s.T, ca.Client(s.dir+"/client", "client", pki.For(time.Hour)))
}

func (s scenario) tlsFlags(port, authClients string) []string {
	return []string{"--tls-port", port, "--tls-cert-file", s.dir + "/server.crt", "--tls-key-file", s.dir + "/server.key",
		"--tls-ca-cert-file", s.dir + "/ca.crt", "--tls-auth-clients", authClients, "--tls-replication", "yes"}
}

func (s scenario) privateCA() {
	addr, port := s.freeAddr()
	host, _, _ := net.SplitHostPort(addr)
	s.createCertificates(host)
	s.do(proctest.RunRedis(s, s.tlsFlags(port, "yes")...), "set a 1")
	const files = "?ssl_ca_certs=ca.crt&ssl_certfile=client.crt&ssl_keyfile=client.key&ssl_cert_reqs=required"
	s.expect(nil, "import --from redis://"+addr+files, 2, "needs TLS", "")
	s.expect(nil, "import --from rediss://"+addr+"?ssl_ca_certs=missing.crt", 2, "ssl_ca_certs: open missing.crt", "")
	s.expect(nil, "import --from rediss://"+addr+files+"&skip_verify=true", 2, "remove one", "")
	s.expect(nil, "import --from rediss://"+addr+files, 0, "none differs", "a")
	s.expect(nil, "export --to rediss://"+addr+files, 0, "none differs", "a")
}

// deletedKeys imports a second time, after the source has deleted keys.
func (s scenario) deletedKeys() {
	source := proctest.RunRedis(s)
	again := "import --replace --from redis://" + source
	s.do(source, "mset a 1 b 1", "select 1", "set c 1")
	s.expect(nil, again, 0, "none differs", "a b")
	s.do(source, "del b", "select 1", "del c")
	const both = `2 keys: database 0 "b", database 1 "c"`
	s.expect(nil, again, 4, both, "a b")
	s.expect(nil, "import --replace --from "+save(s.T, source), 4, both, "a b")
	s.expect(nil, again+" -o json", 4, `"key": "c"`, "a b")
	s.expect(nil, again+" --allow-partial", 0, both, "a b")
	s.expect(nil, "import --from redis://"+source, 0, both, "a b")
	s.expect(nil, again+" --db 0:1", 4, `1 key: database 1 "c"`, "a b")
	s.expect(nil, again+" --db 0 --exclude b", 0, "none differs", "a b")
	s.expect(nil, again+" --db 0 --match a*", 0, "none differs", "a b")

	s.do(source, "set only 1")
	s.expect(nil, "export --replace --to redis://"+source, 4, `1 key: database 0 "only"`, "a b")

	s.write("other.json", `{"version": 1}`)
	s.expect(nil, again+" --state other.json", 1, "cannot be read as the state file", "a b")
}

func (s scenario) appendOnly() {
	s.do(proctest.RunRedis(s, "--dir", s.dir, "--appendonly", "yes", "--appendfsync", "always"), "set a 1")
	for _, name := range []string{
		"", "/appendonly.aof.1.base.rdb", "/appendonly.aof.1.incr.aof", "/appendonly.aof.manifest",
	} {
		code := 1
		if name == "" {
			code = 2
		}
		s.expect(nil, "import --from appendonlydir"+name, code, "--appendonly yes", "")
	}
	preamble := rdbOf("\xfa\x0caof-preamble\xc0\x01")
	s.write("longer.aof", preamble+"*2\r\n$3\r\nDEL\r\n$1\r\na\r\n")
	s.expect(nil, "import --from longer.aof", 1, "--appendonly yes", "")
	// These bases lack the mark: one that Redis 7 has adopted in an upgrade, and a snapshot that was made the base.
	s.write("upgraded.aof", preamble)
	s.write("upgraded.aof.manifest", "file upgraded.aof seq 1 type b\n")
	s.expect(nil, "import --from upgraded.aof", 1, "--appendonly yes", "")
	s.write("seeded.aof.2.base.rdb.gz", gzipped(rdbOf("")))
	s.expect(nil, "import --from seeded.aof.2.base.rdb.gz", 1, "--appendonly yes", "")

	advised := s.TempDir()
	must(s.T, os.CopyFS(advised, os.DirFS(s.dir)))
	s.expect(nil, "import --from redis://"+proctest.RunRedis(s, "--dir", advised, "--appendonly", "yes"), 0, "1 key", "a")
	s.write("rewritten.aof", preamble)
	s.expect(nil, "import --replace --from rewritten.aof", 0, "1 key", "a")
	s.expect(nil, "import --from longer.aof --allow-partial", 0, "append-only", "a")
}

func (s scenario) replica() {
	replica := proctest.RunRedis(s)
	master := startRejectingServer(s.T, "-ERR not now\r\n")
	s.do(replica, "set a 1", "replicaof "+strings.Replace(master, ":", " ", 1))
	s.expect(nil, "import --from redis://"+replica, 1, "not synchronized", "")
	s.expect(nil, "import --allow-partial --from redis://"+replica, 0, "not synchronized", "a")
}

func (s scenario) serverGaps() {
	const nodes = "1 127.0.0.1:1@2 myself,master - 0 0 1 connected 0-99\n" +
		"2 127.0.0.1:3@4 master - 0 0 2 connected 100-16383\n3 127.0.0.1:5@6 slave 2 0 0 2 connected\n"
	for want, replies := range map[string]map[string]any{
		"a group is down": {
			"INFO":   "phonond_version:0.7.0\r\n# Keyspace\r\n",
			"DBSIZE": clienttest.Error("ERR a group is down"),
		},
		"is still loading":            {"INFO": "loading:1\r\n# Keyspace\r\n"},
		"does not list its databases": {"INFO": "redis_version:7.0.0\r\n"},
		"masters (127.0.0.1:3)":       {"INFO": "cluster_enabled:1\r\n# Keyspace\r\n", "CLUSTER": nodes},
		`search indexes ["books"]`:    {"INFO": "# Keyspace\r\n", "FT._LIST": []any{"books"}},
	} {
		code := 1
		if strings.HasPrefix(want, "masters") || strings.HasPrefix(want, "search") { // the rest is copied
			code = 4
		}
		s.expect(nil, "import --from redis://"+clienttest.Start(s, replies).Addr, code, want, "")
	}
}

func (s scenario) fileGaps() {
	s.write("two.rdb", rdbOf("")+rdbOf(""))
	s.expect(nil, "import --from two.rdb", 1, "other data follows", "")
	for want, records := range map[string]string{
		"ReJSON-RL":     "\xf7\x81\x45\xe2\x52\x38\xdf\x91\x2c\x03\x02\x01\x05\x01x\x00",
		"Redis Cluster": "\xf4\x01\x01\x00",
	} {
		s.write("dump.rdb", rdbOf(records))
		s.expect(nil, "import --from dump.rdb", 4, want, "a")
		s.expect(nil, "import --from dump.rdb --allow-partial", 0, want, "a")
	}
}

func (s scenario) selection() {
	s.write("dump.rdb", rdbOf(""))
	s.expect(nil, "import --from dump.rdb --match b*", 4, "select no key", "")
	s.expect(nil, "import --from dump.rdb --db 1", 4, "select no key", "")
	s.expect(nil, "import --from dump.rdb --db 1 --allow-partial", 0, "0 keys", "")
	s.expect(nil, "import --from dump.rdb --exclude *", 0, "excluded", "")
	empty := "import --from redis://" + proctest.RunRedis(s)
	s.expect(nil, empty, 4, "no key was imported", "")
	s.expect(nil, empty+"/0 --allow-partial", 0, "The source has no keys", "")
}

// memberTTLs uses a fake with the SPTTL of Redis 8.12. It is in cluster mode, which is read without transactions.
func (s scenario) memberTTLs() {
	for _, tt := range []struct {
		reply any
		code  int
		text  string
	}{
		{[]any{-1, -1}, 0, "none differs"},
		{[]any{-1, 5000}, 4, `set members lose their TTLs: database 0 "a"`},
		{clienttest.Error("NOPERM no permissions"), 4, "the source rejected SPTTL"},
	} {
		source := clienttest.Start(s, map[string]any{
			"INFO": "cluster_enabled:1\r\n# Keyspace\r\ndb0:keys=1\r\n", "CLUSTER": "", "SCAN": []any{"0", []any{"a"}},
			"TYPE": clienttest.Status("set"), "SCARD": 2, "SMEMBERS": []any{"x", "y"}, "PTTL": -1, "SPTTL": tt.reply,
		})
		s.expect(nil, "import --from redis://"+source.Addr, tt.code, tt.text, "a")
	}
}

// streams imports inconsistent streams, from a file and from a Redis that has loaded it.
func (s scenario) streams() {
	source := proctest.RunRedis(s, "--rdbchecksum", "no", "--rdbcompression", "no", "--stream-node-max-entries", "1")
	s.do(source, "xadd s 1-1 f v", "xadd s 2-1 f w", "xgroup create s g 0",
		"xreadgroup group g reader count 1 streams s >")
	good := s.read(save(s.T, source))
	consumers := good[strings.Index(good, "\x01\x06reader"):][:8+8+1+16]
	const both = "1-1 f v 2-1 f w"
	for name, tt := range map[string]struct{ old, new, entries string }{
		"length too high":  {"\xff\x02\x02\x01", "\xff\x03\x02\x01", both},
		"length too low":   {"\xff\x02\x02\x01", "\xff\x01\x02\x01", both},
		"last id too low":  {"\xff\x02\x02\x01", "\xff\x02\x01\x01", both},
		"empty node":       {"\x02\x01\x00\x01\x00\x01\x81v", "\x03\x01\x00\x01\x00\x01\x81v", "2-1 f w"},
		"pending, unowned": {consumers, consumers[:8+8] + "\x00", both},
		"no consumers":     {consumers, "\x00", both},
	} {
		if !strings.Contains(good, tt.old) {
			s.Fatalf("%s: the file lacks %q", name, tt.old)
		}
		s.write("dump.rdb", strings.Replace(good, tt.old, tt.new, 1))
		for _, from := range []string{"dump.rdb", "redis://" + proctest.RunRedis(s, "--dir", s.dir)} {
			s.do(s.cluster, "flushall")
			s.expect(nil, "import --from "+from, 0, "none differs", "s")
			v := pipe(s.T, dial(s.T, s.cluster), [][]string{
				{"xrange", "s", "-", "+"},
				{"xlen", "s"},
				{"xpending", "s", "g"},
				{"xadd", "s", "2-*", "f", "v"},
			})
			got := fmt.Sprintf("%v %d %d %s", flatten(v[0]), v[1].Int, v[2].Elems[0].Int, v[3].Str)
			if want := fmt.Sprintf("[%s] %d 1 2-2", tt.entries, strings.Count(tt.entries, "f")); got != want {
				s.Errorf("%s, from %s: entries, length, pending and next id are %s, want %s", name, from, got, want)
			}
		}
	}
}

func (s scenario) badKey() {
	const (
		twice    = "\x02\x04bad1\x02\x01m\x01m"
		listpack = "\x10\x04bad2\x03abc"
		lzf      = "\x00\x04bad3\xc3\x03\x80\x00\x10\x00\x00\x20\x05\x00"
	)
	s.write("dump.rdb", rdbOf(twice+listpack+lzf+"\x00\x01z\x01v"))
	s.expect(nil, "import --from dump.rdb", 1, `key "bad3"`, "")
	s.expect(nil, "import --from dump.rdb --exclude bad[12]", 1, "--exclude", "")
	s.expect(nil, "import --from dump.rdb --exclude bad*", 0, "2 keys", "a z")
}

func serverAt(addr string) transfer.Server {
	return transfer.Server{ID: addr, Open: func(db int, _ transfer.ConnectHook) *redis.Client {
		return redis.NewClient(&redis.Options{Addr: addr, DB: db, Protocol: 2, ReadTimeout: proctest.Timeout})
	}}
}

// lateChanges changes the source after its databases were listed.
func (s scenario) lateChanges() {
	source, master := proctest.RunRedis(s), startRejectingServer(s.T, "-ERR not now\r\n")
	r, err := transfer.New(transfer.Options{
		From: serverAt(source),
		To:   serverAt(s.cluster),
		Prepare: func(context.Context, []transfer.Growth) error {
			s.do(source, "select 2", "set a 1", "replicaof "+strings.Replace(master, ":", " ", 1))
			return nil
		},
	}).Run(s.Context())
	if err != nil || len(r.Gaps) != 2 || !strings.Contains(r.Gaps[0], "not synchronized") ||
		!strings.Contains(r.Gaps[1], "database 2") {
		s.Errorf("gaps %q, %v", r.Gaps, err)
	}
}
