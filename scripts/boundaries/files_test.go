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

// sources returns the Go and Python files by path, apart from tests and their rigs in cluster/test.
func sources(t *testing.T) map[string]string {
	tree := os.DirFS(root)
	files := map[string]string{}
	err := fs.WalkDir(tree, ".", func(name string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case entry.IsDir() && slices.Contains([]string{".git", ".mypy_cache", "bin", "build", "node_modules", "test"}, entry.Name()):
			return fs.SkipDir
		case entry.IsDir(), path.Ext(name) != ".go" && path.Ext(name) != ".py", strings.HasSuffix(name, "_test.go"):
			return nil
		}
		text, err := fs.ReadFile(tree, name)
		files[name] = string(text)
		return err
	})
	if err != nil || len(files) == 0 {
		t.Fatalf("found %d files: %v", len(files), err)
	}
	return files
}

// A rename or a new directory is lost at a power failure unless its parent is synced, which atomicfile does.
func TestOnlyAtomicfileRenamesFilesAndCreatesDirectories(t *testing.T) {
	renames := regexp.MustCompile(`\b(os|root|syscall|unix)\.(Rename\w*|Link)\b`)
	var found []string
	for name, text := range sources(t) {
		if renames.MatchString(text) || !strings.HasPrefix(name, "scripts/") && strings.Contains(text, "os.MkdirAll(") {
			found = append(found, name)
		}
	}
	if want := []string{"cluster/shared/atomicfile/atomicfile.go"}; !slices.Equal(found, want) {
		t.Errorf("found %v, want only %v", found, want)
	}
}

func TestOldReleasesAreServedOnlyInListedFiles(t *testing.T) {
	// These negotiate, store, raise, await or show the feature level itself.
	upgrades := regexp.MustCompile(`upgrade|/control/membership/|^fsm/(machine_apply_level|system/state)\.go$|` +
		`/group/(leadership/terms|read|reads/everywhere|\w+test/\w+)\.go$`)
	usesLevels := regexp.MustCompile(`/(redisproto/feature|fsm/internal/oldlevel)"`)
	namesRelease := regexp.MustCompile(`[Uu]p to \d+\.\d+\.\d+`)
	page, err := os.ReadFile(root + "/docs/develop/compatibility.md")
	if err != nil {
		t.Fatal(err)
	}
	for name, text := range sources(t) {
		switch top, _, _ := strings.Cut(name, "/"); {
		case forbidden[top] == nil && top != "cluster": // not a part of the product
		case strings.Contains(path.Base(name), "compat"):
			if !namesRelease.MatchString(text) || !strings.Contains(string(page), "../"+name+")") {
				t.Errorf("%s must say up to which release it is needed, and be listed in compatibility.md", name)
			}
		case usesLevels.MatchString(text) && !upgrades.MatchString(name):
			t.Errorf("%s uses feature levels: move that to a compat file", name)
		}
	}
}
