package boundaries_test

import (
	"io/fs"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// A rename or a new directory is lost at a power failure unless its parent is synced, which atomicfile does.
func TestOnlyAtomicfileRenamesFilesAndCreatesDirectories(t *testing.T) {
	renames := regexp.MustCompile(`\b(os|root|syscall|unix)\.(Rename\w*|Link)\b`)
	tree := os.DirFS(root)
	var found []string
	err := fs.WalkDir(tree, ".", func(name string, _ fs.DirEntry, err error) error {
		switch {
		case name == ".git", name == "bin", path.Base(name) == "node_modules", name == "cluster/test": // it fakes disks
			return fs.SkipDir
		case err != nil, path.Ext(name) != ".go", strings.HasSuffix(name, "_test.go"):
			return err
		}
		text, err := fs.ReadFile(tree, name)
		if renames.Match(text) || !strings.HasPrefix(name, "scripts/") && strings.Contains(string(text), "os.MkdirAll(") {
			found = append(found, name)
		}
		return err
	})
	if want := []string{"cluster/shared/atomicfile/atomicfile.go"}; err != nil || !slices.Equal(found, want) {
		t.Errorf("found %v, %v; want only %v", found, err, want)
	}
}
