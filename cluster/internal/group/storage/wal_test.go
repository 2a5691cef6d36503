package storage

import (
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"testing"
)

// The log directory holds files whose names resemble those of segments.
func TestWALIgnoresCopiesOfSegmentFiles(t *testing.T) {
	dir := t.TempDir()
	open := func() *Storage {
		s, err := OpenWAL(dir, slog.New(slog.DiscardHandler))
		must(t, err)
		return s
	}
	s := open()
	must(t, s.Logs.StoreLogs(entries(1, 3, 1, 100)))
	must(t, s.Close())
	segments, err := filepath.Glob(filepath.Join(dir, walDir, "*.wal"))
	if err != nil || len(segments) != 1 {
		t.Fatalf("segment files = %v, %v; want one", segments, err)
	}
	text, err := os.ReadFile(segments[0])
	must(t, err)
	copies := []string{filepath.Join(dir, walDir, "copy.wal"), segments[0] + "-old.wal"}
	for _, name := range copies {
		must(t, os.WriteFile(name, text[:100], 0o600))
	}
	s = open()
	if last, err := s.Logs.LastIndex(); last != 3 || err != nil {
		t.Errorf("LastIndex = %d, %v; want 3", last, err)
	}
	must(t, s.Close())
	for _, name := range copies {
		if _, err := os.Stat(name); err != nil {
			t.Error(err)
		}
	}
	if err := CheckKind(KindBolt, dir); !errors.Is(err, ErrOtherStore) {
		t.Errorf("CheckKind(%s) = %v, want ErrOtherStore", KindBolt, err)
	}
}
