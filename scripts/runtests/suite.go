package main

import (
	"bytes"
	"encoding/json"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
)

// longDirective marks a long test.
const longDirective = "//test:long"

// suite describes the tests of some packages.
type suite struct {
	packages []string            // those with tests, in the order of the command line
	tests    map[string][]string // by package
	long     map[string]bool     // by test
}

// findTests reads the test files of the packages that match the patterns.
func findTests(patterns []string) (*suite, error) {
	cmd := exec.Command("go", append([]string{"list", "-json=ImportPath,Dir,TestGoFiles,XTestGoFiles"}, patterns...)...)
	cmd.Stderr = os.Stderr
	listed, err := cmd.Output()
	if err != nil {
		return nil, fmt.Errorf("go list: %w", err)
	}
	s := &suite{tests: map[string][]string{}, long: map[string]bool{}}
	for decoder := json.NewDecoder(bytes.NewReader(listed)); decoder.More(); {
		var p struct {
			ImportPath, Dir           string
			TestGoFiles, XTestGoFiles []string
		}
		if err := decoder.Decode(&p); err != nil {
			return nil, fmt.Errorf("go list: %w", err)
		}
		files := slices.Concat(p.TestGoFiles, p.XTestGoFiles)
		if len(files) > 0 {
			s.packages = append(s.packages, p.ImportPath)
		}
		for _, file := range files {
			if err := s.read(p.ImportPath, filepath.Join(p.Dir, file)); err != nil {
				return nil, err
			}
		}
	}
	return s, nil
}

// read adds the tests in one file of a package.
func (s *suite) read(pkg, path string) error {
	file, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.ParseComments|parser.SkipObjectResolution)
	if err != nil {
		return err
	}
	for _, decl := range file.Decls {
		f, ok := decl.(*ast.FuncDecl)
		if !ok || f.Recv != nil {
			continue
		}
		s.tests[pkg] = append(s.tests[pkg], f.Name.Name)
		if f.Doc != nil && slices.ContainsFunc(f.Doc.List, func(c *ast.Comment) bool {
			return c.Text == longDirective
		}) {
			s.long[f.Name.Name] = true
		}
	}
	return nil
}

// choose returns the flags and packages with which "go test" runs the long tests, or all others. The flags select by
// name in all packages, so a test that shares its name with a long one is long too: each test runs in exactly one half.
func (s *suite) choose(long bool) (flags, packages []string) {
	names := "^(" + strings.Join(slices.Sorted(maps.Keys(s.long)), "|") + ")$"
	if !long {
		return []string{"-skip", names}, s.packages
	}
	for _, pkg := range s.packages {
		if slices.ContainsFunc(s.tests[pkg], func(name string) bool { return s.long[name] }) {
			packages = append(packages, pkg)
		}
	}
	return []string{"-run", names}, packages
}
