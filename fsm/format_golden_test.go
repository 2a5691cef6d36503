package fsm

import (
	"bytes"
	"encoding/hex"
	"errors"
	"math/rand/v2"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"phonond/fsm/oplog"
	"phonond/redisproto/feature"
)

// FuzzDecodeEntry feeds arbitrary bytes to DecodeEntry. It must either reject them with bounded allocation, or
// return an entry that round-trips and that a machine applies or rejects without a panic.
func FuzzDecodeEntry(f *testing.F) {
	for _, name := range []string{"entry-v1.hex", "entry-v2.hex", "entry-later.hex", "entry-piece.hex"} {
		f.Add(undump(f, filepath.Join("oplog", "testdata", name)))
	}
	for _, b := range randomLog(rand.New(rand.NewPCG(1, 1)), 5) {
		f.Add(b)
	}
	table := DataCommands()
	f.Fuzz(func(t *testing.T, b []byte) {
		var e *oplog.Entry
		var err error
		boundedAlloc(t, len(b), func() { e, err = oplog.DecodeEntry(b) })
		if err != nil {
			if !errors.Is(err, oplog.ErrEntry) || e != nil {
				t.Fatalf("DecodeEntry = %v, %v, want nil and ErrEntry", e, err)
			}
			return
		}
		again, err := oplog.DecodeEntry(e.Append(nil))
		if err != nil || !reflect.DeepEqual(again, e) {
			t.Fatalf("round trip of %+v = %+v, %v", e, again, err)
		}
		cfg := testConfig()
		cfg.Table = table
		cfg.OnPanic = func(command string, panicked any) { t.Errorf("%s panicked: %v", command, panicked) }
		m := newMachine(cfg)
		m.level = feature.Highest
		if _, err := m.Apply(1, e.Term, e); err != nil && !errors.Is(err, oplog.ErrEntry) {
			t.Fatal(err)
		}
	})
}

// The golden files were written by releases. Every later release must be able to read their snapshots.
func TestSnapshotsMatchGoldenFiles(t *testing.T) {
	for name, m := range map[string]*machine{
		"snapshot-v1.hex":              sampleMachine(t),
		"snapshot-v2.hex":              migratedMachine(t),
		"snapshot-v3.hex":              machineWithChunks(t),
		"snapshot-v4.hex":              machineWithReceipts(t),
		"snapshot-v4-jobs.hex":         machineWithJobs(t),
		"snapshot-v5.hex":              machineWithAbsoluteDeadline(t),
		"snapshot-v6.hex":              machineWithAttempts(t),
		"snapshot-v7.hex":              machineWithSessionOwners(t),
		"snapshot-v8.hex":              machineWithGuardedType(t),
		"snapshot-v9.hex":              recoveredMachine(t),
		"snapshot-level7-records.hex":  machineWithAggregator(t),
		"snapshot-level8-records.hex":  machineWithGuardedAggregator(t),
		"snapshot-level9-records.hex":  machineWithDeferredRow(t),
		"snapshot-level10-records.hex": machineWithBindings(t),
	} {
		path, got := filepath.Join("testdata", name), hex.Dump(snapshotBytes(t, m))
		if *update {
			if err := os.WriteFile(path, []byte(got), 0o644); err != nil {
				t.Fatal(err)
			}
		}
		want, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		if got != string(want) {
			t.Errorf("encoding differs from golden file %s:\n%s", name, got)
		}
		loaded, err := restore(migrationConfig(), bytes.NewReader(undump(t, path)), nil)
		if err != nil || loaded.Snapshot().Sum() != m.Snapshot().Sum() {
			t.Fatalf("golden file %s does not restore to the expected state: %v", name, err)
		}
	}
}

// undump reads the output of [hex.Dump].
func undump(t testing.TB, path string) []byte {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	var digits strings.Builder
	for line := range strings.Lines(string(text)) {
		if len(line) > 58 {
			digits.WriteString(strings.ReplaceAll(line[10:58], " ", ""))
		}
	}
	b, err := hex.DecodeString(digits.String())
	if err != nil {
		t.Fatal(err)
	}
	return b
}

// recoveredMachine returns a machine that remembers the point of its recovery, and an entry with events.
func recoveredMachine(t *testing.T) *machine {
	m := machineWithGuardedType(t)
	m.BeginEpoch(Recovery{Wall: m.wall + 1000, Lossless: true})
	m.lastEventIndex = m.index
	return m
}
