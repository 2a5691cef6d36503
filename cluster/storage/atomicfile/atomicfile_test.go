package atomicfile

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"testing"
)

func TestFileReplaceIsAtomic(t *testing.T) {
	path := filepath.Join(t.TempDir(), "file")
	has := func(want string) {
		t.Helper()
		if got, err := Read(path); err != nil || string(got) != want {
			t.Errorf("the file has %q, %v, not %q", got, err, want)
		}
	}
	if _, err := Read(path); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("a file that is not there: %v", err)
	}
	if err := Replace(path, []byte("old")); err != nil {
		t.Fatal(err)
	}
	has("old")
	if info, err := os.Stat(path); err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("%v, %v: others may read the cluster's secret", info.Mode(), err)
	}
	// The process crashed before the new file replaced the old one.
	if err := os.WriteFile(path+tempSuffix, []byte("longer than the new one"), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := Replace(path, []byte("new")); err != nil {
		t.Fatal(err)
	}
	has("new")
	// The process crashed while it wrote the new file, and nothing was written after that.
	if err := os.WriteFile(path+tempSuffix, []byte("half"), 0o600); err != nil {
		t.Fatal(err)
	}
	has("new")
	if _, err := os.Stat(path + tempSuffix); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("something is left: %v", err)
	}
}

// A leftover temporary file would take up space on a full disk.
func TestFailedReplaceLeavesNoTempFile(t *testing.T) {
	path := filepath.Join(t.TempDir(), "file")
	// A directory that is not empty cannot be replaced by a file.
	if err := os.MkdirAll(filepath.Join(path, "in the way"), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := Replace(path, []byte("new")); err == nil {
		t.Error("a directory was replaced by a file")
	}
	if _, err := os.Stat(path + tempSuffix); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("something is left: %v", err)
	}
}

// The write may fail because the disk is full, for example.
func TestFailedReplaceKeepsOldFile(t *testing.T) {
	path := filepath.Join(t.TempDir(), "file")
	if err := Replace(path, []byte("old")); err != nil {
		t.Fatal(err)
	}
	if err := os.MkdirAll(filepath.Join(path+tempSuffix, "in the way"), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := Replace(path, []byte("new")); err == nil {
		t.Error("what could not be written was not reported")
	}
	if got, err := os.ReadFile(path); err != nil || string(got) != "old" {
		t.Errorf("the file has %q, %v", got, err)
	}
}
