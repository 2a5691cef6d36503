package storage

import (
	"encoding/hex"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func openSmallWAL(dir string) (*Storage, error) {
	return OpenWALWith(dir, WALConfig{Log: slog.New(slog.DiscardHandler), SegmentBytes: 4096})
}

// crashImage copies the files of an open log, as they are after a crash of the process.
func crashImage(t *testing.T, dir string) string {
	image := t.TempDir()
	must(t, os.CopyFS(image, os.DirFS(dir)))
	return image
}

// editNewest changes the newest segment of the log in dir.
func editNewest(t *testing.T, dir string, edit func(b []byte, end segmentEnd)) {
	segments, err := filepath.Glob(filepath.Join(dir, walDir, "*.wal"))
	must(t, err)
	newest := segments[len(segments)-1]
	b, err := os.ReadFile(newest)
	must(t, err)
	edit(b, findEnd(b))
	must(t, os.WriteFile(newest, b, 0o600))
}

func wantLastIndex(t *testing.T, dir string, want uint64) {
	t.Helper()
	s, err := openSmallWAL(dir)
	must(t, err)
	if last, err := s.Logs.LastIndex(); last != want || err != nil {
		t.Errorf("LastIndex = %d, %v; want %d", last, err, want)
	}
	must(t, s.Close())
}

func TestWALRejectsALogWhoseEndIsLost(t *testing.T) {
	dir := t.TempDir()
	for i := range uint64(10) { // the last batch is appended to a segment that was reopened
		s, err := openSmallWAL(dir)
		must(t, err)
		must(t, s.Logs.StoreLogs(entries(1+i, 1, 1, 100)))
		if i < 9 {
			must(t, s.Close())
		} else {
			defer s.Close()
		}
	}
	for name, tt := range map[string]struct {
		damage func(b []byte, end segmentEnd)
		left   uint64
	}{
		"zeroed half":       {func(b []byte, end segmentEnd) { clear(b[end.offset/2:]) }, 4},
		"zeroed last batch": {func(b []byte, end segmentEnd) { clear(b[end.last:]) }, 9},
		"flipped bit":       {func(b []byte, end segmentEnd) { b[end.offset-20] ^= 1 }, 9},
		"zeroed segment":    {func(b []byte, _ segmentEnd) { clear(b) }, 0},
	} {
		t.Run(name, func(t *testing.T) {
			image := crashImage(t, dir)
			editNewest(t, image, tt.damage)
			mark := filepath.Join(image, walDir, markFile)
			for range 2 { // a refusal must not erase its cause
				if _, err := openSmallWAL(image); !errors.Is(err, errLostEnd) || !strings.Contains(err.Error(), "delete "+mark) {
					t.Fatalf("error = %v, want a lost end, and how to accept that", err)
				}
			}
			must(t, os.Remove(mark))
			wantLastIndex(t, image, tt.left)
		})
	}

	t.Run("torn write", func(t *testing.T) {
		image := crashImage(t, dir)
		editNewest(t, image, func(b []byte, end segmentEnd) { copy(b[end.offset:], b[end.last:end.offset-20]) })
		wantLastIndex(t, image, 10)
	})
	t.Run("torn mark", func(t *testing.T) {
		image := crashImage(t, dir)
		must(t, os.WriteFile(filepath.Join(image, walDir, markFile), []byte(strings.Repeat("\x7f", markBytes)), 0o600))
		wantLastIndex(t, image, 10)
	})
}

func TestWALRejectsAListThatLacksTheLastSegment(t *testing.T) {
	dir := t.TempDir()
	s, err := openSmallWAL(dir)
	must(t, err)
	old, err := os.ReadFile(voteFile(KindWAL, dir))
	must(t, err)
	for i := range uint64(3) {
		must(t, s.Logs.StoreLogs(entries(1+i, 1, 1, 3000)))
	}
	must(t, s.Close())
	must(t, os.WriteFile(voteFile(KindWAL, dir), old, 0o600))
	if _, err := openSmallWAL(dir); !errors.Is(err, errLostEnd) {
		t.Errorf("error = %v, want a lost end", err)
	}
}

func TestMarkAllowsRemovingEntries(t *testing.T) {
	for _, tt := range []struct{ from, to, last uint64 }{{3, 5, 2}, {1, 2, 5}, {1, 5, 0}} {
		dir := t.TempDir()
		s, err := openSmallWAL(dir)
		must(t, err)
		must(t, s.Logs.StoreLogs(entries(1, 5, 1, 100)))
		must(t, s.Logs.DeleteRange(tt.from, tt.to))
		must(t, s.Close())
		wantLastIndex(t, dir, tt.last)
	}
}

func TestMarkKeepsItsFormat(t *testing.T) {
	text, err := os.ReadFile("testdata/synced.hex")
	must(t, err)
	b, err := hex.DecodeString(strings.TrimSpace(string(text)))
	must(t, err)
	if got, want := decodeSyncedEnd([markBytes]byte(b)), (syncedEnd{segment: 3, offset: 4096}); got != want {
		t.Errorf("the mark is %+v, want %+v", got, want)
	}
}
