// Package docs_test keeps the manual in sync with the code: it runs the tutorial, and checks links, snippets and
// quoted messages. Its paths are relative to docs.
package docs_test

import (
	"io/fs"
	"log"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"phonond/scripts/harness/testtool"
)

func TestMain(m *testing.M) {
	testtool.Isolate()
	if err := os.Chdir(".."); err != nil {
		log.Fatal(err)
	}
	m.Run()
}

func read(t *testing.T, path string) string {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// files returns the files below dir whose names end with suffix, except hidden ones and installed packages.
func files(t *testing.T, dir, suffix string) []string {
	t.Helper()
	installed := []string{"node_modules", "gems", "build"}
	var paths []string
	err := filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case !d.IsDir() && strings.HasSuffix(path, suffix):
			paths = append(paths, path)
		case d.IsDir() && path != dir && (slices.Contains(installed, d.Name()) || strings.HasPrefix(d.Name(), ".")):
			return filepath.SkipDir
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return paths
}

// pages returns the pages of the manual, and the READMEs.
func pages(t *testing.T) []string {
	t.Helper()
	return append(files(t, ".", ".md"), "../README.md", "../client/python/README.md")
}
