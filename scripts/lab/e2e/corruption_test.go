package e2e

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"phonond/scripts/harness/proctest"
)

// marker is written into the log after the last snapshot, so that a test finds an entry that the
// node applies at its start.
const marker = "an-entry-to-be-damaged"

// Texts in the messages about damaged files, beside the name of the file. The address book may be
// lost, all other files may not.
const (
	advice     = "start the node with an empty data_dir"
	bookAdvice = "remove it"
)

// damage is a way to damage a file.
type damage struct {
	name string
	file string // a pattern below the data directory; all matching files are damaged
	do   func([]byte) []byte
}

// someGroup is the pattern for the directories of groups.
const someGroup = "groups/us-east-1/"

// TestDamagedFilesStopTheNode damages one file of a node at a time. The node must end with a
// message that names the file and says what to do, and the other nodes must go on. When the file is
// restored, the node must start again.
func TestDamagedFilesStopTheNode(t *testing.T) {
	t.Parallel()
	stopsTheNode(t, "bolt", []damage{
		{"an identity that is not JSON", "node.json", overwrite(0, 16)},
		{"an identity cut off", "node.json", cut},
		{"a cluster file that is not JSON", "cluster.json", overwrite(0, 16)},
		{"a cluster file cut off", "cluster.json", cut},
		{"an empty cluster file", "cluster.json", empty},
		{"an address book cut off", "nodes.json", cut},
		{"a log without its head", someGroup + "raft.db", overwrite(0, 8192)},
		{"a log cut off", someGroup + "raft.db", cut},
		{"an empty log", someGroup + "raft.db", empty},
		{"a log of zeros", someGroup + "raft.db", zeros},
		{"a flipped byte in an entry", someGroup + "raft.db", flipMarker},
		{"a flipped byte in every snapshot", someGroup + "snapshots/*/state.bin", flipMiddle},
		{"snapshots cut off", someGroup + "snapshots/*/state.bin", cut},
	})
}

// TestDamagedSegmentsStopTheNode does the same with the files that only log_store: wal has.
func TestDamagedSegmentsStopTheNode(t *testing.T) {
	t.Parallel()
	stopsTheNode(t, "wal", []damage{
		{"a list without its head", someGroup + "wal/wal-meta.db", overwrite(0, 8192)},
		{"a list cut off", someGroup + "wal/wal-meta.db", cut},
		{"an empty list", someGroup + "wal/wal-meta.db", empty},
		{"a list of zeros", someGroup + "wal/wal-meta.db", zeros},
		{"a segment without its head", someGroup + "wal/*.wal", overwrite(0, 4096)},
		{"a segment cut off", someGroup + "wal/*.wal", func(b []byte) []byte { return b[:8192] }},
		{"an empty segment", someGroup + "wal/*.wal", empty},
		{"a flipped byte in an entry", someGroup + "wal/*.wal", flipMarker},
	})
}

func stopsTheNode(t *testing.T, store string, damages []damage) {
	t.Helper()
	c := start(t, spreading, "--snapshot-entries=64", "--log-store="+store)
	node, others := c.Node("us-east-1-2"), c.Nodes()[:1]
	fill(t, c, node)
	for _, d := range damages {
		t.Run(d.name, func(t *testing.T) {
			must(t, node.Kill())
			files, err := filepath.Glob(filepath.Join(node.DataDir, d.file))
			must(t, err)
			if len(files) == 0 {
				t.Fatalf("there is no %s", d.file)
			}
			restore := keep(t, node)
			defer func() {
				must(t, node.Kill())
				restore()
				must(t, node.StartAndWait(within(t, patience)))
				settled(t, c)
			}()
			for _, f := range files {
				b, err := os.ReadFile(f)
				must(t, err)
				damaged := d.do(bytes.Clone(b))
				if bytes.Equal(b, damaged) {
					t.Fatalf("%s: the damage changes nothing", f)
				}
				must(t, os.WriteFile(f, damaged, 0o600))
			}
			says := refuses(t, node)
			want := advice
			if d.file == "nodes.json" {
				want = bookAdvice
			}
			// The message may name the directory of the group's storage or the file in it.
			named := filepath.Dir(d.file)
			if strings.HasPrefix(d.file, someGroup) {
				named = someGroup
			}
			if !strings.Contains(says, filepath.Join(node.DataDir, named)) || !strings.Contains(says, want) {
				t.Errorf("the message does not name %s, or does not say what to do:\n%s", d.file, says)
			}
			serves(t, others)
		})
	}
}

// TestLogWithOneHeadGoesOn overwrites one of the two pages at the beginning of a log file. They are
// written in turn, and a crash may damage one of them. The node then uses the other.
func TestLogWithOneHeadGoesOn(t *testing.T) {
	t.Parallel()
	c := start(t, spreading, "--log-store=bolt")
	node := c.Node("us-east-1-2")
	for _, from := range []int{0, os.Getpagesize()} {
		serves(t, c.Nodes())
		must(t, node.Kill())
		file := filepath.Join(node.DataDir, someGroup+"raft.db")
		b, err := os.ReadFile(file)
		must(t, err)
		must(t, os.WriteFile(file, overwrite(from, os.Getpagesize())(b), 0o600))
		must(t, node.StartAndWait(within(t, patience)))
		serves(t, c.Nodes())
		settled(t, c)
	}
}

// fill writes until the node has a snapshot and an entry after it.
func fill(t *testing.T, c *proctest.Cluster, node *proctest.Node) {
	t.Helper()
	conn := dial(t, c.Nodes()[0].RESP)
	key := keyOf(t, c, "us-east-1")
	for i := range 200 {
		do(t, conn, "SET", key, fmt.Sprint(i))
	}
	must(t, proctest.Until(within(t, patience), func() error {
		files, err := filepath.Glob(filepath.Join(node.DataDir, "groups/us-east-1/snapshots/*-*/state.bin"))
		if err == nil && len(files) == 0 {
			err = fmt.Errorf("node %s has no snapshot", node.ID)
		}
		return err
	}))
	do(t, conn, "SET", key, marker)
	// Damage at the very end would look like a write that a crash has interrupted.
	for range 3 {
		do(t, conn, "INCR", key+":after")
	}
	settled(t, c)
}

// keyOf returns a key of the group: the group's index grows when the key is written.
func keyOf(t *testing.T, c *proctest.Cluster, group string) string {
	t.Helper()
	conn := dial(t, c.Nodes()[0].RESP)
	index := func() (n int64) {
		t.Helper()
		list, err := c.AwaitConvergence(within(t, patience))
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
	t.Fatalf("no key lives in group %s", group)
	return ""
}

// The kinds of damage.

func overwrite(from, n int) func([]byte) []byte {
	return func(b []byte) []byte {
		for i := from; i < min(from+n, len(b)); i++ {
			b[i] = 0xa5
		}
		return b
	}
}

func cut(b []byte) []byte   { return b[:len(b)/2] }
func empty([]byte) []byte   { return nil }
func zeros(b []byte) []byte { return make([]byte, len(b)) }

func flipMarker(b []byte) []byte {
	return bytes.ReplaceAll(b, []byte(marker), []byte(strings.ToUpper(marker[:1])+marker[1:]))
}

func flipMiddle(b []byte) []byte {
	b[len(b)/2] ^= 0x20
	return b
}
