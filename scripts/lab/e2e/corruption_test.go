package e2e

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"go.etcd.io/bbolt"

	"phonond/scripts/harness/proctest"
)

// marker is written after the last snapshot, so that a test can find a log entry that the node replays at
// startup.
const marker = "an-entry-to-be-damaged"

// Advice that the error for a corrupt file must contain. Only nodes.json may simply be deleted.
const (
	advice            = "start the node with an empty data_dir"
	addressBookAdvice = "delete the file; the node will then find its peers"
)

// corruption is one way to corrupt a file.
type corruption struct {
	name string
	file string // glob relative to the data directory; all matches are corrupted
	do   func([]byte) []byte
}

// groupDir is the directory of the group whose files are corrupted.
const groupDir = "groups/us-east-1/"

// TestNodeRefusesToStartWithCorruptFiles corrupts one file at a time. The node must exit with an error that
// names the file and says what to do, while the other nodes keep serving. With the file restored, it must start
// again.
func TestNodeRefusesToStartWithCorruptFiles(t *testing.T) {
	t.Parallel()
	checkCorruptionStopsNode(t, "bolt", []corruption{
		{"invalid identity file", "node.json", overwrite(0, 16)},
		{"truncated identity file", "node.json", truncate},
		{"invalid cluster file", "cluster.json", overwrite(0, 16)},
		{"truncated cluster file", "cluster.json", truncate},
		{"an empty cluster file", "cluster.json", empty},
		{"truncated address book", "nodes.json", truncate},
		{"log with overwritten meta pages", groupDir + "raft.db", overwrite(0, 8192)},
		{"truncated log", groupDir + "raft.db", truncate},
		{"an empty log", groupDir + "raft.db", empty},
		{"a log of zeros", groupDir + "raft.db", zeros},
		{"a flipped byte in an entry", groupDir + "raft.db", flipMarker},
		{"a flipped byte in every snapshot", groupDir + "snapshots/*/state.bin", flipMiddle},
		{"truncated snapshots", groupDir + "snapshots/*/state.bin", truncate},
	})
}

// TestNodeRefusesToStartWithCorruptWAL corrupts the files that exist only with log_store: wal.
func TestNodeRefusesToStartWithCorruptWAL(t *testing.T) {
	t.Parallel()
	checkCorruptionStopsNode(t, "wal", []corruption{
		{"WAL metadata with overwritten meta pages", groupDir + "wal/wal-meta.db", overwrite(0, 8192)},
		{"truncated WAL metadata", groupDir + "wal/wal-meta.db", truncate},
		{"empty WAL metadata", groupDir + "wal/wal-meta.db", empty},
		{"zeroed WAL metadata", groupDir + "wal/wal-meta.db", zeros},
		{"segment with overwritten header", groupDir + "wal/*.wal", overwrite(0, 4096)},
		{"truncated segment", groupDir + "wal/*.wal", func(b []byte) []byte { return b[:8192] }},
		{"an empty segment", groupDir + "wal/*.wal", empty},
		{"a flipped byte in an entry", groupDir + "wal/*.wal", flipMarker},
	})
}

func checkCorruptionStopsNode(t *testing.T, store string, corruptions []corruption) {
	t.Helper()
	c := start(t, spreadKeys, "--snapshot-entries=64", "--log-store="+store)
	node, others := c.Node("us-east-1-2"), c.Nodes()[:1]
	fill(t, c, node)
	for _, d := range corruptions {
		t.Run(d.name, func(t *testing.T) {
			must(t, node.Kill())
			files, err := filepath.Glob(filepath.Join(node.DataDir, d.file))
			must(t, err)
			if len(files) == 0 {
				t.Fatalf("no file matches %s", d.file)
			}
			restore := saveDataDir(t, node)
			defer func() {
				must(t, node.Kill())
				restore()
				must(t, node.StartAndWait(within(t, timeout)))
				awaitConvergence(t, c)
			}()
			for _, f := range files {
				b, err := os.ReadFile(f)
				must(t, err)
				damaged := d.do(bytes.Clone(b))
				if bytes.Equal(b, damaged) {
					t.Fatalf("%s: the corruption leaves the file unchanged", f)
				}
				must(t, os.WriteFile(f, damaged, 0o600))
			}
			output := startFails(t, node)
			want := advice
			if d.file == "nodes.json" {
				want = addressBookAdvice
			}
			// The error message may name either the corrupt file or the group's directory.
			named := filepath.Dir(d.file)
			if strings.HasPrefix(d.file, groupDir) {
				named = groupDir
			}
			if !strings.Contains(output, filepath.Join(node.DataDir, named)) || !strings.Contains(output, want) {
				t.Errorf("the message does not name %s, or does not say what to do:\n%s", d.file, output)
			}
			checkWritable(t, others)
		})
	}
}

// TestBoltLogSurvivesOneCorruptMetaPage overwrites one of bbolt's two meta pages. They are written alternately,
// so a crash can tear one; the node must fall back to the other.
func TestBoltLogSurvivesOneCorruptMetaPage(t *testing.T) {
	t.Parallel()
	c := start(t, spreadKeys, "--log-store=bolt")
	node := c.Node("us-east-1-2")
	for page := range 2 {
		checkWritable(t, c.Nodes())
		must(t, node.Kill())
		file := filepath.Join(node.DataDir, groupDir+"raft.db")
		commitToMetaPage(t, file, page)
		b, err := os.ReadFile(file)
		must(t, err)
		must(t, os.WriteFile(file, overwrite(page*os.Getpagesize(), os.Getpagesize())(b), 0o600))
		must(t, node.StartAndWait(within(t, timeout)))
		checkWritable(t, c.Nodes())
		awaitConvergence(t, c)
	}
}

// commitToMetaPage commits empty transactions until one writes the given meta page. A crash can tear only the page of
// such a last, unacknowledged transaction. Once another has begun, it reuses data pages that the fallback refers to.
func commitToMetaPage(t *testing.T, file string, page int) {
	t.Helper()
	db, err := bbolt.Open(file, 0o600, &bbolt.Options{NoFreelistSync: true, Timeout: timeout})
	must(t, err)
	for written := -1; written != page; {
		must(t, db.Update(func(tx *bbolt.Tx) error {
			written = tx.ID() % 2
			return nil
		}))
	}
	must(t, db.Close())
}

// fill writes until the node has a snapshot and an entry after it.
func fill(t *testing.T, c *proctest.Cluster, node *proctest.Node) {
	t.Helper()
	conn := dial(t, c.Nodes()[0].RESP)
	key := keyOf(t, c, "us-east-1")
	for i := range 200 {
		do(t, conn, "SET", key, fmt.Sprint(i))
	}
	must(t, proctest.Until(within(t, timeout), func() error {
		if len(node.Snapshots("us-east-1")) == 0 {
			return fmt.Errorf("node %s has no snapshot", node.ID)
		}
		return nil
	}))
	do(t, conn, "SET", key, marker)
	// Write more entries: corruption in the very last one would look like a torn write.
	for range 3 {
		do(t, conn, "INCR", key+":after")
	}
	awaitConvergence(t, c)
}

// keyOf finds a key of the group, by watching which write advances the group's index.
func keyOf(t *testing.T, c *proctest.Cluster, group string) string {
	t.Helper()
	conn := dial(t, c.Nodes()[0].RESP)
	index := func() (n int64) {
		t.Helper()
		list, err := c.AwaitConvergence(within(t, timeout))
		must(t, err)
		for _, r := range list {
			if r.Group == group {
				n = r.Index
			}
		}
		return n
	}
	for i := range 32 {
		key := fmt.Sprintf("key%d", i)
		before := index()
		do(t, conn, "SET", key, "1")
		if index() > before {
			return key
		}
	}
	t.Fatalf("found no key of group %s", group)
	return ""
}

// The ways to corrupt a file.

func overwrite(from, n int) func([]byte) []byte {
	return func(b []byte) []byte {
		for i := from; i < min(from+n, len(b)); i++ {
			b[i] = 0xa5
		}
		return b
	}
}

func truncate(b []byte) []byte { return b[:len(b)/2] }
func empty([]byte) []byte      { return nil }
func zeros(b []byte) []byte    { return make([]byte, len(b)) }

func flipMarker(b []byte) []byte {
	return bytes.ReplaceAll(b, []byte(marker), []byte(strings.ToUpper(marker[:1])+marker[1:]))
}

func flipMiddle(b []byte) []byte {
	b[len(b)/2] ^= 0x20
	return b
}
