package e2e

import (
	"bytes"
	"cmp"
	"encoding/json"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"phonond/redisproto/resp"
	"phonond/scripts/harness/proctest"
)

var (
	record = flag.Bool("record", false, "record the releases that have no files in "+recordingsDir)
	builds = flag.String("builds", "", "`directory` with RELEASE/phonond and RELEASE/phononctl; default: build from git")
)

// TestRecordReleases writes the missing files of [recordings]. After a release, add its line there, add what it can
// newly store to script.txt, and run this on Linux:
//
//	go test -C scripts/lab ./e2e -run TestRecordReleases -record
func TestRecordReleases(t *testing.T) {
	if !*record {
		t.Skip("needs -record")
	}
	dir := cmp.Or(*builds, t.TempDir())
	for _, r := range recordings {
		if _, err := os.Stat(r.file(".jsonl")); err != nil {
			t.Run(r.name, func(t *testing.T) { (&recorder{recording: r, t: t, builds: dir}).run() })
		}
	}
}

// recorder makes one recording.
type recorder struct {
	recording
	t       *testing.T
	builds  string
	cluster *proctest.Cluster
	blocks  []string // of the backup that a restore loads

	reads, writes []string // the script's commands whose replies are recorded
}

func (r *recorder) run() {
	t := r.t
	first := cmp.Or(r.from, r.release)
	r.cluster = newCluster(t, r.options(first))
	r.start(first, frequentSnapshots)
	if len(r.layout) > 1 && atLeast(first, "0.2.0") { // 0.1.0 always spreads its keys
		r.do("PHONON.PLACE", "DEFAULT", "spread")
		awaitMigration(t, r.cluster.Nodes()[0])
	}
	if strings.Contains(r.name, "restore") {
		r.backUp()
	}
	r.runScript(first, "in_snapshot")
	awaitSnapshots(t, r.cluster)
	r.stop()
	if r.held {
		r.holdUpgrade()
	}

	r.start(r.release, "--snapshot-interval=24h")
	if r.held {
		r.runScript(first, "in_log")
	} else {
		r.runScript(r.release, "in_log")
	}
	replicas, err := r.cluster.AwaitConvergence(within(t, timeout))
	must(t, err)
	switch {
	case r.interrupt != nil:
		r.interrupt(r)
	case r.killed:
		r.kill()
	default:
		r.stop()
	}
	for _, replica := range replicas {
		if replica.Group != "system" && snapshotIndex(r.cluster.Node(replica.Node), replica.Group) >= replica.Index {
			t.Fatalf("node %s has no entries of group %s after its snapshot", replica.Node, replica.Group)
		}
	}
	r.pack()

	r.start(r.release)
	r.finishOperation(t, r.cluster, r.binary(r.release, "phononctl"))
	r.recordReplies()
}

// options returns the options of the cluster. Its nodes listen on a loopback address that no test uses, because a node
// that starts from the recording first dials the recorded addresses.
func (r *recorder) options(release string) proctest.Options {
	o := r.layout.options(r.binary(release, "phonond"), r.t.TempDir())
	free := func() string {
		addr, err := proctest.FreeAddr()
		must(r.t, err)
		return strings.Replace(addr, "127.0.0.1", "127.99.0.1", 1)
	}
	o.Host = func(node, _ string) (proctest.Host, error) {
		return proctest.Host{
			Flags: []string{r.layout.logStore(node)},
			HTTP:  free(),
			Move:  func() (resp, cluster, gossip string, err error) { return free(), free(), free(), nil },
		}, nil
	}
	return o
}

// binary returns the path of a release's phonond or phononctl, which it builds if necessary.
func (r *recorder) binary(release, name string) string {
	path, err := filepath.Abs(filepath.Join(r.builds, release, name))
	must(r.t, err)
	if _, err := os.Stat(path); err != nil {
		source := r.t.TempDir()
		must(r.t, proctest.Export(r.t.Context(), release, source))
		must(r.t, proctest.BuildFrom(r.t.Context(), source, "./cmd/"+name, path))
	}
	return path
}

// start starts all nodes with a release, and waits until they have all features that they can reach.
func (r *recorder) start(release string, flags ...string) {
	for _, n := range r.cluster.Nodes() {
		n.Program = r.binary(release, "phonond")
	}
	startNodes(r.t, r.cluster, flags...)
	if atLeast(release, "0.2.1") && !(r.held && release == r.release) {
		for _, n := range r.cluster.Nodes() {
			must(r.t, n.AwaitLatestFeatures(within(r.t, timeout)))
		}
	}
}

// holdUpgrade upgrades only the first node, and holds the upgrade through it.
func (r *recorder) holdUpgrade() {
	r.cluster.Nodes()[0].Program = r.binary(r.release, "phonond")
	startNodes(r.t, r.cluster)
	r.do("PHONON.UPGRADE", "HOLD")
	r.stop()
}

// atLeast reports whether a release is the same as another, or later.
func atLeast(release, other string) bool {
	return slices.Index(proctest.Releases(), release) >= slices.Index(proctest.Releases(), other)
}

func (r *recorder) stop() {
	for _, n := range r.cluster.Nodes() {
		stop(r.t, n)
	}
}

func (r *recorder) kill() { must(r.t, r.cluster.Kill(r.cluster.Nodes()...)) }

// do sends a command that must succeed.
func (r *recorder) do(args ...string) resp.Value {
	r.t.Helper()
	v, err := r.cluster.Nodes()[0].Call(args...)
	must(r.t, err)
	return v
}

var (
	returnsToken = regexp.MustCompile(`^(\w+\.(ACQUIRE|MULTI|RELEASE|CLAIM)) `)
	element      = regexp.MustCompile(`\$\d`)
)

// runScript runs the lines of script.txt that a release supports.
func (r *recorder) runScript(release, round string) {
	text, err := os.ReadFile(filepath.Join(recordingsDir, "script.txt"))
	must(r.t, err)
	conn := dial(r.t, r.cluster.Nodes()[0].RESP)
	session := r.do("SESSION.OPEN", "86400000", "ID", round, "NAME", "worker", "META", "host-1").Str
	script := strings.NewReplacer("ROUND", round, "SESSION_ID", session).Replace(string(text))
	supported := true
	var last resp.Value
	for line := range strings.SplitSeq(script, "\n") {
		if since, ok := strings.CutPrefix(line, "since "); ok {
			supported = atLeast(release, since)
			continue
		}
		if !supported || line == "" || line[0] == '#' {
			continue
		}
		line = element.ReplaceAllStringFunc(line, func(s string) string {
			return strconv.FormatInt(last.Elems[s[1]-'0'].Int, 10)
		})
		switch line[0] {
		case '?':
			r.reads = append(r.reads, line[2:])
		case '!':
			r.writes = append(r.writes, line[2:])
		default:
			if v := r.write(conn, line); returnsToken.MatchString(line) {
				last = v
			}
		}
	}
}

// write sends a command of the script, and waits until it has its effect.
func (r *recorder) write(conn *proctest.Conn, command string) (v resp.Value) {
	until(r.t, command, func() error {
		v = ask(r.t, conn, command)
		switch {
		case v.IsError():
			return proctest.Final(fmt.Errorf("the reply is %s", v.Str))
		case strings.HasPrefix(command, "AGG.CLAIM") && v.Elems[0].Str != "claimed":
			return fmt.Errorf("no generation is due: %v", v)
		}
		return nil
	})
	if strings.HasPrefix(command, "PHONON.PLACE") {
		awaitMigration(r.t, r.cluster.Nodes()[0])
	}
	return v
}

// ask sends an inline command, and returns its reply, which may be an error.
func ask(t *testing.T, conn *proctest.Conn, command string) resp.Value {
	t.Helper()
	replies, err := conn.Inline(command)
	must(t, err)
	return replies[0]
}

// pack archives the data directories, and the backup if there is one.
func (r *recorder) pack() {
	args := []string{"--sparse", "--hole-detection=raw", "--owner=0", "--group=0", "--xz",
		"-cf", r.file(".tar.xz"), "-C", r.cluster.Dir()}
	for _, n := range r.cluster.Nodes() {
		args = append(args, n.ID)
	}
	if slices.Contains(r.repair, backupFile) {
		args = append(args, backupFile)
	}
	must(r.t, proctest.Run(exec.Command("tar", args...)))
}

// readerOf has, for each type, the format of the command that reads a whole value.
var readerOf = map[string]string{
	"string": "GET %q",
	"hash":   "HGETALL %q",
	"list":   "LRANGE %q 0 -1",
	"set":    "SMEMBERS %q",
	"zset":   "ZRANGE %q 0 -1 WITHSCORES",
	"stream": "XRANGE %q - +",
}

// recordReplies reads all keys of all databases, sends the script's further commands, and saves the replies.
func (r *recorder) recordReplies() {
	conn := dial(r.t, r.cluster.Nodes()[0].RESP)
	var out bytes.Buffer
	encoder := json.NewEncoder(&out)
	encoder.SetEscapeHTML(false)
	note := func(command string, write bool) resp.Value {
		v := ask(r.t, conn, command)
		if v.IsError() {
			r.t.Fatalf("%s: %s", command, v.Str)
		}
		must(r.t, encoder.Encode(exchange{Command: command, Write: write, Reply: normalize(command, v)}))
		return v
	}
	for db := 15; db >= 0; db-- {
		note(fmt.Sprint("SELECT ", db), false)
		for _, key := range note("KEYS *", false).Elems {
			note(fmt.Sprintf(readerOf[do(r.t, conn, "TYPE", key.Str).Str], key.Str), false)
			note(fmt.Sprintf("PTTL %q", key.Str), false)
		}
	}
	for _, command := range r.reads {
		note(command, false)
	}
	for _, command := range r.writes {
		note(command, true)
	}
	must(r.t, os.WriteFile(r.file(".jsonl"), out.Bytes(), 0o644))
}

// migrate starts to migrate the script's keys to the west. It kills the nodes when some keys have arrived, and others
// are in transit.
func (r *recorder) migrate() {
	for i := range 32 { // enough bytes for several chunks
		r.do("SETRANGE", fmt.Sprint("in_bulk:", i), "100000", fmt.Sprint(i))
	}
	source := r.cluster.Node("east-1")
	// Only the source's log shows whether keys are in transit: a chunk begins with move.close, and ends with move.clear.
	segments, err := filepath.Glob(filepath.Join(source.DataDir, "groups", "east*", "wal", "*.wal"))
	must(r.t, err)
	segment, err := os.Open(segments[len(segments)-1])
	must(r.t, err)
	defer segment.Close()
	log := make([]byte, 256<<10) // the rest of the segment is empty
	lastEntry := func(command string) int {
		_, err := segment.ReadAt(log, 0)
		must(r.t, err)
		return bytes.LastIndex(log, []byte(command))
	}
	before := lastEntry("move.clear")
	inTransit := func() bool {
		cleared := lastEntry("move.clear")
		return cleared > before && lastEntry("move.close") > cleared
	}

	r.do("PHONON.PLACE", "PREFIX", "in_", "west")
	for ctx := within(r.t, timeout); proctest.Sleep(ctx, 2*time.Millisecond); {
		if !inTransit() {
			continue
		}
		must(r.t, source.Signal(syscall.SIGSTOP))
		if inTransit() {
			r.kill()
			return
		}
		must(r.t, source.Signal(syscall.SIGCONT))
	}
	r.t.Fatal("found no moment with keys in transit")
}

const (
	restoredPrefix = "restored:"
	backupFile     = "phonond.backup"
	restoreID      = "recorded"
)

// backUp takes a backup of some keys with [restoredPrefix], both as a file and as blocks, and then changes them.
func (r *recorder) backUp() {
	r.do("SET", restoredPrefix+"string", "from the backup", "EXAT", "10000000000")
	r.do("HSET", restoredPrefix+"hash", "field", "from the backup")
	r.do("RPUSH", restoredPrefix+"list", "from the backup")
	r.do("SADD", restoredPrefix+"set", "from the backup")
	runPhononctl(r.t, r.binary(r.release, "phononctl"), r.cluster, "backup", backupFile)
	for _, region := range r.layout {
		reader := r.do("PHONON.BACKUP", "OPEN", region.Name).Field("reader").Str
		if block := r.do("PHONON.BACKUP", "READ", reader, "1"); block.Kind == resp.Bulk {
			r.blocks = append(r.blocks, block.Str)
		}
		r.do("PHONON.BACKUP", "CLOSE", reader)
	}
	r.do("SET", restoredPrefix+"string", "after the backup")
	r.do("HSET", restoredPrefix+"hash", "other", "after the backup")
	r.do("DEL", restoredPrefix+"list")
	r.do("SET", restoredPrefix+"new", "after the backup")
}

// holdClients stops an in-place restore of 0.2.1 before it has changed a key.
func (r *recorder) holdClients() {
	r.do("PHONON.RESTORE", "HOLD", restoreID, restoredPrefix)
	r.kill()
}

// replaceKeys stops an in-place restore of 0.2.1 when it has deleted some of the keys.
func (r *recorder) replaceKeys() {
	id := r.do("PHONON.RESTORE", "HOLD", restoreID, restoredPrefix).Str
	id = r.do("PHONON.RESTORE", "REPLACE", id, "1").Str
	r.do("PHONON.RESTORE", "DELETE", id, "0", restoredPrefix+"string", restoredPrefix+"set")
	r.kill()
}

// fenceRestore stops an in-place restore just before its commit.
func (r *recorder) fenceRestore() {
	r.stageRestore()
	r.kill()
}

// commitRestore stops an in-place restore between its commit and its end.
func (r *recorder) commitRestore() {
	r.stageRestore()
	r.do("PHONON.RESTORE", "COMMIT", restoreID, "1")
	r.kill()
	if strings.Contains(r.cluster.Logs(), "restore completed") {
		r.t.Fatal("the restore has ended before the nodes were killed: record it again")
	}
}

func (r *recorder) stageRestore() {
	r.do("PHONON.RESTORE", "OPEN", restoreID, restoredPrefix)
	for i, block := range r.blocks {
		r.do("PHONON.RESTORE", "STAGE", restoreID, strconv.Itoa(i+1), block)
	}
	r.do("PHONON.RESTORE", "FENCE", restoreID)
}
