package docs_test

import (
	"io/fs"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// TestGuaranteesNameExistingTests fails when a test that guarantees.md cites is renamed or deleted.
func TestGuaranteesNameExistingTests(t *testing.T) {
	declaration := regexp.MustCompile(`(?m)^func (Test\w+)\(\w+ \*testing\.T\)`)
	declared := map[string]bool{}
	err := filepath.WalkDir("..", func(path string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case d.IsDir() && path != ".." && (d.Name() == "node_modules" || strings.HasPrefix(d.Name(), ".")):
			return filepath.SkipDir
		case strings.HasSuffix(path, "_test.go"):
			for _, match := range declaration.FindAllStringSubmatch(read(t, path), -1) {
				declared[match[1]] = true
			}
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	named := regexp.MustCompile(`\bTest[A-Z]\w*`).FindAllString(read(t, "guarantees.md"), -1)
	if len(named) == 0 {
		t.Error("guarantees.md names no test")
	}
	for _, name := range named {
		if !declared[name] {
			t.Errorf("guarantees.md names %s, which does not exist", name)
		}
	}
}
