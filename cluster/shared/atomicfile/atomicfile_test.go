package atomicfile

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"testing"
)

func TestFileReplaceIsAtomic(t *testing.T) {
	path := filepath.Join(t.TempDir(), "file")
	has := func(want string) {
		t.Helper()
		if got, err := Read(path); err != nil || string(got) != want {
			t.Errorf("Read = %q, %v; want %q", got, err, want)
		}
	}
	if _, err := Read(path); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("Read of a missing file = %v, want ErrNotExist", err)
	}
	if err := Replace(path, []byte("old")); err != nil {
		t.Fatal(err)
	}
	has("old")
	if info, err := os.Stat(path); err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("file mode = %v, %v; want 0600, since files may hold secrets", info.Mode(), err)
	}
	// Simulate a crash before the temporary file replaced the old one.
	if err := os.WriteFile(path+tempSuffix, []byte("longer than the new one"), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := Replace(path, []byte("new")); err != nil {
		t.Fatal(err)
	}
	has("new")
}

// A check of the configuration reads the files of a running node.
func TestReadDoesNotDisturbAReplacement(t *testing.T) {
	path := filepath.Join(t.TempDir(), "f")
	if err := Replace(path, []byte("old")); err != nil {
		t.Fatal(err)
	}
	temp, err := os.Create(path + tempSuffix)
	if err != nil {
		t.Fatal(err)
	}
	err = Commit(temp, func() (string, error) {
		if got, err := Read(path); err != nil || string(got) != "old" {
			t.Errorf("Read = %q, %v; want old", got, err)
		}
		return path, nil
	})
	if err != nil {
		t.Errorf("Commit = %v", err)
	}
}

func TestRemoveLeftoversKeepsOtherFiles(t *testing.T) {
	dir := t.TempDir()
	for _, name := range []string{"a.json", "a.json.tmp", "b.json.tmp", "notes.tmp"} {
		if err := os.WriteFile(filepath.Join(dir, name), nil, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	if err := RemoveLeftovers(dir, ".json"); err != nil {
		t.Fatal(err)
	}
	left, err := fs.Glob(os.DirFS(dir), "*")
	if want := []string{"a.json", "notes.tmp"}; err != nil || !slices.Equal(left, want) {
		t.Errorf("the files are %v, %v; want %v", left, err, want)
	}
}

// A leftover temporary file would take up space on a full disk.
func TestFailedReplaceLeavesNoTempFile(t *testing.T) {
	path := filepath.Join(t.TempDir(), "file")
	// Make the rename fail: a file cannot replace a non-empty directory.
	if err := os.MkdirAll(filepath.Join(path, "in the way"), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := Replace(path, []byte("new")); err == nil {
		t.Error("a directory was replaced by a file")
	}
	if _, err := os.Stat(path + tempSuffix); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("stat of the temporary file = %v, want ErrNotExist", err)
	}
}

// A failed write, for example on a full disk, must leave the old file intact.
func TestFailedReplaceKeepsOldFile(t *testing.T) {
	path := filepath.Join(t.TempDir(), "file")
	if err := Replace(path, []byte("old")); err != nil {
		t.Fatal(err)
	}
	if err := os.MkdirAll(filepath.Join(path+tempSuffix, "in the way"), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := Replace(path, []byte("new")); err == nil {
		t.Error("Replace succeeded although the temporary file could not be written")
	}
	if got, err := os.ReadFile(path); err != nil || string(got) != "old" {
		t.Errorf("file contents = %q, %v; want old", got, err)
	}
}
