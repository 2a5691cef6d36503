package chaos

import (
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
)

func TestLeakCheckFindsTemporaryFilesAndExtraSnapshots(t *testing.T) {
	dir := t.TempDir()
	snapshots := filepath.Join(dir, "groups", "east", "snapshots")
	add := func(name string) {
		t.Helper()
		if err := os.MkdirAll(filepath.Join(snapshots, name), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	add("2-10-1")
	add("2-20-2")
	if err := checkNoLeftoverFiles(dir); err != nil {
		t.Errorf("two snapshots: %v", err)
	}
	add("2-30-3")
	if err := checkNoLeftoverFiles(dir); err == nil {
		t.Error("leftovers accepted three snapshots")
	}
	if err := os.Rename(filepath.Join(snapshots, "2-30-3"), filepath.Join(dir, "2-30-3.tmp")); err != nil {
		t.Fatal(err)
	}
	if err := checkNoLeftoverFiles(dir); err == nil {
		t.Error("leftovers accepted a temporary file")
	}
}

func TestLeakCheckFindsDescriptorAndDiskGrowth(t *testing.T) {
	first := footprint{files: 40, disk: 50 << 20}
	if err := (footprint{files: 45, disk: 100 << 20}).checkGrowth(first, 5); err != nil {
		t.Errorf("growth within the limits: %v", err)
	}
	if (footprint{files: 46, disk: 50 << 20}).checkGrowth(first, 5) == nil {
		t.Error("grown accepted a descriptor leak")
	}
	if (footprint{files: 40, disk: 50<<20 + spareDisk + 1}).checkGrowth(first, 5) == nil {
		t.Error("grown accepted a disk leak")
	}
}

func TestResourceUsageOfOwnProcessIsMeasured(t *testing.T) {
	p, err := footprintOf(os.Getpid(), t.TempDir())
	if err != nil || p.rss < 1<<20 || p.files < 3 || p.disk != 0 {
		t.Errorf("implausible footprint of this process: %+v, %v", p, err)
	}
}

// The checks match on log messages, so rewording one in the product would disable its check silently.
func TestLogMessagesThatCheckersExpectExistInSource(t *testing.T) {
	var source strings.Builder
	for _, dir := range []string{"cluster", "cmd/phonond", "fsm"} {
		err := filepath.WalkDir(filepath.Join("../../..", dir), func(path string, _ fs.DirEntry, err error) error {
			if err != nil || !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go") {
				return err
			}
			text, err := os.ReadFile(path)
			source.Write(text)
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	others := []string{strconv.Quote(elected), fatalReasons[hung], fatalReasons[leaving]}
	for _, text := range slices.Concat(productBugMarkers, exitMessages, others) {
		if !strings.Contains(source.String(), text) {
			t.Errorf("the product's source does not contain %q", text)
		}
	}
}
