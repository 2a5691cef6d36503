package e2e

import (
	"bytes"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"unicode/utf8"

	"phonond/redisproto/resp"
	"phonond/scripts/harness/proctest"
)

// A recording is a stopped cluster that was written by a release. NAME.tar.xz in [recordingsDir] has its data
// directories. NAME.jsonl has the replies that the release gave when it was started from them.
type recording struct {
	name    string
	release string
	from    string // an earlier release that has created the cluster, and written its snapshots
	held    bool   // the upgrade from that release is held
	layout  layout
	killed  bool // the nodes got SIGKILL instead of SIGTERM

	interrupt func(*recorder) // begins an operation, and kills the nodes in the middle of it
	repair    []string        // the arguments of phononctl with which an operator ends that operation, if any
}

// recordings needs a line for each release: see [TestRecordReleases]. Never record a line again, because stored data
// must open for good.
var recordings = []recording{
	{name: "0.1.0", release: "0.1.0", layout: twoRegions, killed: true},
	{name: "0.2.0", release: "0.2.0", layout: twoRegions},
	{name: "0.2.1", release: "0.2.1", layout: oneNode, killed: true},
	{name: "0.3.0", release: "0.3.0", layout: twoRegions},
	{name: "0.4.0", release: "0.4.0", layout: oneNode},
	{name: "0.5.0", release: "0.5.0", layout: fourNodes, killed: true},
	{name: "0.6.0", release: "0.6.0", layout: twoRegions},
	{name: "0.7.0", release: "0.7.0", layout: twoRegions, killed: true},

	{name: "0.7.0-from-0.1.0", release: "0.7.0", from: "0.1.0", layout: oneNode},
	{name: "0.6.0-held-at-0.5.0", release: "0.6.0", from: "0.5.0", held: true, layout: twoRegions},
	{name: "0.7.0-held-at-0.6.0", release: "0.7.0", from: "0.6.0", held: true, layout: twoRegions, killed: true},

	{name: "0.2.1-migrating", release: "0.2.1", layout: twoRegions, interrupt: (*recorder).migrate},
	{name: "0.4.0-migrating", release: "0.4.0", layout: twoRegions, interrupt: (*recorder).migrate},
	{name: "0.6.0-migrating", release: "0.6.0", layout: twoRegions, interrupt: (*recorder).migrate},

	{name: "0.2.1-restore-held", release: "0.2.1", layout: oneNode, interrupt: (*recorder).holdClients,
		repair: []string{"restore", "--cancel"}},
	{name: "0.2.1-restore-replacing", release: "0.2.1", layout: oneNode, interrupt: (*recorder).replaceKeys,
		repair: []string{"restore", "--replace", "--prefix", restoredPrefix, "--save", "none", backupFile}},
	{name: "0.3.0-restore-committed", release: "0.3.0", layout: twoRegions, interrupt: (*recorder).commitRestore},
	{name: "0.5.0-restore-fenced", release: "0.5.0", layout: oneNode, interrupt: (*recorder).fenceRestore,
		repair: []string{"restore", "--cancel"}},
}

const recordingsDir = "testdata/releases"

// A layout lists the regions of a cluster.
type layout []proctest.Region

var (
	oneNode    = layout{{Name: "east", Nodes: 1}}
	twoRegions = layout{{Name: "east", Nodes: 1}, {Name: "west", Nodes: 1}}
	fourNodes  = layout{{Name: "east", Nodes: 3}, {Name: "west", Nodes: 1}}
)

// logStore returns the flag for a node's log store. Clusters of several nodes have both kinds.
func (l layout) logStore(node string) string {
	if len(l) > 1 && node == "east-1" {
		return "--log-store=wal"
	}
	return "--log-store=bolt"
}

// options returns the options of a cluster with this layout.
func (l layout) options(program, dir string) proctest.Options {
	return proctest.Options{
		Program: program,
		Dir:     dir,
		Regions: l,
		Config:  "disk:\n  reserve: 0\n",
		Host: func(node, _ string) (proctest.Host, error) {
			return proctest.Host{Flags: []string{l.logStore(node)}}, nil
		},
	}
}

func TestEveryReleaseIsRecorded(t *testing.T) {
	for _, release := range proctest.Releases() {
		if !slices.ContainsFunc(recordings, func(r recording) bool { return r.name == release }) {
			t.Errorf("release %s has no recording: see TestRecordReleases", release)
		}
	}
}

// TestDataDirectoriesOfReleasesOpen starts all nodes of each recording with the current binary, at new addresses.
func TestDataDirectoriesOfReleasesOpen(t *testing.T) {
	ctl, err := proctest.BuildPhononctl(t.Context(), t.TempDir())
	must(t, err)
	// The subtests mostly wait for elections, so t.Parallel would run too few at a time.
	slots := make(chan struct{}, 6)
	var running sync.WaitGroup
	for _, r := range recordings {
		slots <- struct{}{}
		running.Go(func() {
			defer func() { <-slots }()
			t.Run(r.name, func(t *testing.T) { r.check(t, ctl) })
		})
	}
	running.Wait()
}

// Without a quorum the feature level cannot rise, so the recovery must work before that.
func TestOneDataDirectoryOfAnOldReleaseRecoversItsCluster(t *testing.T) {
	t.Parallel()
	r := recordings[slices.IndexFunc(recordings, func(r recording) bool { return r.name == "0.5.0" })]
	c := r.unpack(t, program)
	n := c.Node("west-1")
	must(t, n.Start())
	until(t, "the node to wait for a quorum", func() error {
		if _, err := n.Call("GET", "in_log:string"); err == nil || !strings.Contains(err.Error(), "needs a quorum") {
			return fmt.Errorf("GET gives the error %v", err)
		}
		return nil
	})

	ctl, err := proctest.BuildPhononctl(t.Context(), t.TempDir())
	must(t, err)
	runPhononctl(t, ctl, c, "--addr", n.RESP, "recover", "system", "--yes")
	conn := dial(t, n.RESP)
	recoverGroup(t, conn, "east")
	recoverGroup(t, conn, "west")
	must(t, n.Ready(within(t, timeout)))
	// A recovery revokes locks, and ends open records.
	reads, _ := r.exchanges(t)
	ofPlainData := regexp.MustCompile(`^(SELECT|ZRANGE|LRANGE|SMEMBERS|XRANGE|GET "\w+:string")`)
	checkReplies(t, n, slices.DeleteFunc(reads, func(e exchange) bool { return !ofPlainData.MatchString(e.Command) }))
}

func (r recording) check(t *testing.T, ctl string) {
	reads, writes := r.exchanges(t)
	c := r.unpack(t, program)
	flags := []string{frequentSnapshots}
	if r.held {
		checkHeldUpgradeIsRefused(t, c)
		flags = append(flags, "--finish-upgrade")
	}
	startNodes(t, c, flags...)
	r.finishOperation(t, c, ctl)
	for _, n := range c.Nodes() {
		must(t, n.AwaitLatestFeatures(within(t, timeout)))
		checkReplies(t, n, reads)
	}

	// The restart loads the old data from a snapshot of the current version.
	added := checkTokensRise(t, c.Nodes()[0], reads)
	awaitSnapshots(t, c)
	must(t, c.Kill(c.Nodes()...))
	startNodes(t, c)
	last := c.Nodes()[len(c.Nodes())-1]
	conn := dial(t, last.RESP)
	for _, key := range added {
		if do(t, conn, "DEL", key).Int != 1 {
			t.Errorf("the lock %s was lost in the restart", key)
		}
	}
	checkReplies(t, last, reads)
	checkReplies(t, last, writes)
	checkWritable(t, c.Nodes())
	awaitConvergence(t, c)
}

// unpack returns the recorded cluster, which is not running.
func (r recording) unpack(t *testing.T, program string) *proctest.Cluster {
	dir := t.TempDir()
	must(t, proctest.Run(exec.Command("tar", "-xf", r.file(".tar.xz"), "-C", dir)))
	return newCluster(t, r.layout.options(program, dir))
}

func (r recording) file(extension string) string {
	return filepath.Join(recordingsDir, r.name+extension)
}

// finishOperation waits for the end of the migration or restore that was interrupted, if any.
func (r recording) finishOperation(t *testing.T, c *proctest.Cluster, ctl string) {
	if r.interrupt == nil {
		return
	}
	n := c.Nodes()[0]
	if r.repair != nil {
		if _, err := n.Call("GET", restoredPrefix+"string"); err == nil || !strings.Contains(err.Error(), "LOADING") {
			t.Errorf("a read during the restore gives %v, want LOADING", err)
		}
		runPhononctl(t, ctl, c, r.repair...)
	}
	awaitMigration(t, n)
	until(t, "the end of the restore", func() error {
		v, err := n.Call("PHONON.RESTORE", "STATE")
		if err == nil && v.Field("id").Str != "" {
			err = fmt.Errorf("the cluster reports: %s", v.Field("advice").Str)
		}
		return err
	})
}

// checkHeldUpgradeIsRefused checks that each node exits with the ways to go on, and changes nothing on disk.
func checkHeldUpgradeIsRefused(t *testing.T, c *proctest.Cluster) {
	for _, n := range c.Nodes() {
		before, err := proctest.DescribeFiles(n.DataDir)
		must(t, err)
		output := startFails(t, n)
		for _, want := range []string{"holds an upgrade", "phononctl upgrade finish", "--finish-upgrade"} {
			if !strings.Contains(output, want) {
				t.Errorf("the message does not say %q:\n%s", want, output)
			}
		}
		after, err := proctest.DescribeFiles(n.DataDir)
		must(t, err)
		if after != before {
			t.Errorf("node %s has changed its data directory from\n%sto\n%s", n.ID, before, after)
		}
	}
}

// checkTokensRise acquires a lock in the group of each recorded lock, and compares the two fencing tokens. It returns
// the new keys.
func checkTokensRise(t *testing.T, n *proctest.Node, reads []exchange) (keys []string) {
	conn := dial(t, n.RESP)
	for _, e := range reads {
		var key string
		var old int64
		if _, err := fmt.Sscanf(e.Command, "LOCK.CHECK %s %d", &key, &old); err != nil {
			continue
		}
		if !strings.Contains(key, "{") {
			key = "{" + key + "}"
		}
		key += fmt.Sprint(":", len(keys))
		if token := do(t, conn, "LOCK.ACQUIRE", key, "worker", "3600000").Elems[0].Int; token <= old {
			t.Errorf("the lock %s has token %d, want one above the release's %d", key, token, old)
		}
		keys = append(keys, key)
	}
	if len(keys) == 0 {
		t.Error("the recording has no locks")
	}
	return keys
}

// An exchange is a command with the release's reply, as [normalize] returns it.
type exchange struct {
	Command string `json:"command"`
	Write   bool   `json:"write,omitempty"`
	Reply   any    `json:"reply"`
}

// exchanges returns the recorded replies. The reads can be repeated.
func (r recording) exchanges(t *testing.T) (reads, writes []exchange) {
	text, err := os.ReadFile(r.file(".jsonl"))
	must(t, err)
	d := json.NewDecoder(bytes.NewReader(text))
	d.UseNumber()
	for d.More() {
		var e exchange
		must(t, d.Decode(&e))
		if e.Write {
			writes = append(writes, e)
		} else {
			reads = append(reads, e)
		}
	}
	return reads, writes
}

// checkReplies checks that a node replies as the release did.
func checkReplies(t *testing.T, n *proctest.Node, want []exchange) {
	t.Helper()
	conn := dial(t, n.RESP)
	var commands []string
	for _, e := range want {
		commands = append(commands, e.Command)
	}
	replies, err := conn.Inline(commands...)
	must(t, err)
	for i, e := range want {
		if got := normalize(e.Command, withoutLaterElements(e, replies[i])); !matches(e.Reply, got) {
			t.Errorf("%s: node %s replies\n%v\nbut the release replied\n%v", e.Command, n.ID, got, e.Reply)
		}
	}
}

// withoutLaterElements removes what later levels append to the reply of AGG.GET, as long as that is empty.
func withoutLaterElements(e exchange, v resp.Value) resp.Value {
	old, ok := e.Reply.([]any)
	if !ok || !strings.HasPrefix(e.Command, "AGG.GET ") || len(v.Elems) <= len(old) {
		return v
	}
	hasContent := func(later resp.Value) bool { return later.Str != "" || later.Int != 0 || len(later.Elems) > 0 }
	if !slices.ContainsFunc(v.Elems[len(old):], hasContent) {
		v.Elems = v.Elems[:len(old)]
	}
	return v
}

// matches reports whether two normalized replies are equal, except for fields that were added after the release.
func matches(old, current any) bool {
	switch old := old.(type) {
	case []any:
		elements, ok := current.([]any)
		return ok && slices.EqualFunc(old, elements, matches)
	case map[string]any:
		fields, ok := current.(map[string]any)
		for name, value := range old {
			field, found := fields[name]
			ok = ok && found && matches(value, field)
		}
		return ok
	}
	return old == current
}

var (
	// hasFields matches the commands whose replies consist of named fields.
	hasFields = regexp.MustCompile(`^(\w+\.(INFO|INSPECT|AUDIT)|PHONON\.PLACE|ACL GETUSER|FUNCTION LIST|XINFO) ?`)
	// timeLeft and timePassed match the names of the fields that change as time passes.
	timeLeft   = regexp.MustCompile(`^(PTTL .*|ttl-ms|.*-in-ms)$`)
	timePassed = regexp.MustCompile(`^(held|open|age|ago|idle|lag)-ms$`)
)

// normalize converts a reply to JSON's types, and removes what depends on the time or on the order of a scan.
func normalize(command string, v resp.Value) any {
	if strings.HasPrefix(command, "KEYS ") || strings.HasPrefix(command, "SMEMBERS ") {
		slices.SortFunc(v.Elems, func(a, b resp.Value) int { return strings.Compare(a.Str, b.Str) })
	}
	reply := convert(command, v, hasFields.MatchString(command))
	if text := fmt.Sprint(reply); len(text) > 500 && readsValue.MatchString(command) {
		return fmt.Sprintf("(sha256) %x", sha256.Sum256([]byte(text)))
	}
	return reply
}

// readsValue matches the commands whose long replies are recorded as a checksum.
var readsValue = regexp.MustCompile(`^(GET|HGETALL|ZRANGE) `)

// convert implements [normalize] for the value of a field or command with the given name.
func convert(name string, v resp.Value, withFields bool) any {
	const hour, century = 3600_000, 100 * 365 * 24 * 3600_000 // in ms
	switch {
	case v.Kind == resp.Integer && v.Int >= 0 && timePassed.MatchString(name):
		return "(a duration)"
	case v.Kind == resp.Integer && v.Int > century && timeLeft.MatchString(name):
		return "(over a century)"
	case v.Kind == resp.Integer && v.Int > 0 && timeLeft.MatchString(name):
		return fmt.Sprintf("(%d hours)", (v.Int+hour/2)/hour)
	case v.Kind == resp.Integer:
		return json.Number(strconv.FormatInt(v.Int, 10))
	case v.Kind == resp.Nil, v.Kind == resp.NilArray:
		return nil
	case v.Kind == resp.Error:
		return "(error) " + v.Str
	case (v.Kind == resp.Simple || v.Kind == resp.Bulk) && utf8.ValidString(v.Str):
		return v.Str
	case v.Kind == resp.Simple, v.Kind == resp.Bulk:
		return fmt.Sprintf("(hex) %x", v.Str)
	case withFields && isFields(v):
		fields := map[string]any{}
		for pair := range slices.Chunk(v.Elems, 2) {
			fields[pair[0].Str] = convert(pair[0].Str, pair[1], true)
		}
		return fields
	}
	elements := []any{}
	for _, e := range v.Elems {
		elements = append(elements, convert("", e, withFields))
	}
	return elements
}

// isFields reports whether an array alternates between names and values. Two strings may as well be a list.
func isFields(v resp.Value) bool {
	for i := 0; i < len(v.Elems); i += 2 {
		if v.Elems[i].Str == "" {
			return false
		}
	}
	return len(v.Elems) > 2 && len(v.Elems)%2 == 0
}

// startNodes starts all nodes with the given flags, and waits until they are ready.
func startNodes(t *testing.T, c *proctest.Cluster, flags ...string) {
	t.Helper()
	for _, n := range c.Nodes() {
		must(t, n.Start(flags...))
	}
	must(t, c.Start(within(t, timeout)))
}

// runPhononctl runs phononctl in the cluster's directory.
func runPhononctl(t *testing.T, ctl string, c *proctest.Cluster, args ...string) {
	t.Helper()
	cmd := exec.CommandContext(within(t, timeout), ctl, append([]string{"--addr", c.Nodes()[0].RESP}, args...)...)
	cmd.Dir, cmd.Env = c.Dir(), []string{"HOME=" + c.Dir()}
	must(t, proctest.Run(cmd))
}

// awaitMigration waits until no keys are being migrated.
func awaitMigration(t *testing.T, n *proctest.Node) {
	t.Helper()
	until(t, "the end of the migration", func() error {
		v, err := n.Call("PHONON.PLACE", "LIST")
		if percent := v.Field("moved_percent").Int; err == nil && percent < 100 {
			err = fmt.Errorf("it is at %d%%", percent)
		}
		return err
	})
}

// frequentSnapshots is the flag that [awaitSnapshots] needs.
const frequentSnapshots = "--snapshot-interval=1s"

// awaitSnapshots waits until all that has been written so far is in a snapshot of every replica.
func awaitSnapshots(t *testing.T, c *proctest.Cluster) {
	t.Helper()
	replicas, err := c.AwaitConvergence(within(t, timeout))
	must(t, err)
	for _, r := range replicas {
		until(t, "a snapshot", func() error {
			if index := snapshotIndex(c.Node(r.Node), r.Group); index < r.Index {
				return fmt.Errorf("that of group %s on node %s ends at entry %d of %d", r.Group, r.Node, index, r.Index)
			}
			return nil
		})
	}
}

// snapshotIndex returns the last entry in a node's snapshots of a group.
func snapshotIndex(n *proctest.Node, group string) (last int64) {
	for _, file := range n.Snapshots(group + "*") {
		var term, index int64
		name := filepath.Base(filepath.Dir(file))
		if _, err := fmt.Sscanf(name, "%d-%d-", &term, &index); err == nil && !strings.HasSuffix(name, ".tmp") {
			last = max(last, index)
		}
	}
	return last
}
