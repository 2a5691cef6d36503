package defects

import (
	"bytes"
	"encoding/json"
	"go/ast"
	"go/importer"
	"go/parser"
	"go/token"
	"go/types"
	"io"
	"maps"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"phonond/scripts/harness/proctest"
)

// The defects must be updated with the code. Type-checking each mutated package is much faster than compiling
// it.
func TestDefectEditsApplyAndTypeCheck(t *testing.T) {
	packages := map[string]bool{}
	all := slices.Concat(All, Guards)
	for _, d := range all {
		packages[proctest.Package(path.Dir(d.File))] = true
		for name := range d.Also {
			packages[proctest.Package(path.Dir(name))] = true
		}
	}
	listed := list(t, slices.Collect(maps.Keys(packages))...)
	fset := token.NewFileSet()
	imports := importer.ForCompiler(fset, "gc", func(path string) (io.ReadCloser, error) { return os.Open(listed[path].Export) })
	planted, err := Plant("../../../..", all)
	if err != nil {
		t.Fatal(err)
	}
	for pkg := range packages {
		p := listed[pkg]
		var files []*ast.File
		for _, name := range append(p.GoFiles, "planted.go") {
			name = filepath.Join(p.Dir, name)
			var source any // nil makes the parser read the file
			if text, ok := planted[name]; ok {
				source = text
			}
			f, err := parser.ParseFile(fset, name, source, parser.SkipObjectResolution)
			if err != nil {
				t.Fatal(err)
			}
			files = append(files, f)
		}
		if _, err := (&types.Config{Importer: imports}).Check(pkg, fset, files, nil); err != nil {
			t.Error(err)
		}
	}
}

// listedPackage is a package in the output of "go list".
type listedPackage struct {
	ImportPath, Dir string
	Export          string // the path of the package's export data
	GoFiles         []string
}

// list returns the given packages and their dependencies, by import path.
func list(t *testing.T, packages ...string) map[string]listedPackage {
	t.Helper()
	var complaints strings.Builder
	cmd := exec.Command("go", append([]string{"list", "-export", "-deps", "-json=ImportPath,Dir,Export,GoFiles"}, packages...)...)
	cmd.Stderr = &complaints
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%v\n%s", err, complaints.String())
	}
	listed := map[string]listedPackage{}
	for d := json.NewDecoder(bytes.NewReader(out)); d.More(); {
		var p listedPackage
		if err := d.Decode(&p); err != nil {
			t.Fatal(err)
		}
		listed[p.ImportPath] = p
	}
	return listed
}
