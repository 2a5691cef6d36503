package boundaries_test

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

//test:long
func TestGoAPINamesNoInternalType(t *testing.T) {
	module := strings.TrimSpace(goList(t, root, "-m")) + "/"
	declared := declarations(t, module, "./client/...", "./cluster")
	list, err := os.ReadFile(root + "/docs/develop/public-packages.txt") // the Go API: see ADR 54
	if err != nil {
		t.Fatal(err)
	}
	publicPackages := strings.Fields(string(list))
	for name, obj := range declared {
		if !obj.Exported() || !slices.Contains(publicPackages, strings.TrimPrefix(obj.Pkg().Path(), module)) {
			continue
		}
		seen := map[types.Type]bool{}
		walkExported(obj.Type(), func(typ types.Type) bool {
			if named, ok := typ.(interface{ Obj() *types.TypeName }); ok && named.Obj().Pkg() != nil {
				pkg, ours := strings.CutPrefix(named.Obj().Pkg().Path(), module)
				if ours && !slices.Contains(publicPackages, pkg) {
					t.Errorf("%s exposes %s, which is free to change", name, typ)
					return false
				}
			}
			first := !seen[typ]
			seen[typ] = true
			return first
		})
	}
}

// walkExported visits typ and, if visit returns true, every type that another package can reach from it.
func walkExported(typ types.Type, visit func(types.Type) bool) {
	if !visit(typ) {
		return
	}
	var next []types.Type
	switch typ := typ.(type) {
	case *types.Alias:
		next = append(next, typ.Rhs())
	case *types.Named:
		next = append(slices.Collect(typ.TypeArgs().Types()), typ.Underlying())
		for m := range typ.Methods() {
			if m.Exported() {
				next = append(next, m.Type())
			}
		}
	case *types.TypeParam:
		next = append(next, typ.Constraint())
	case *types.Struct:
		for f := range typ.Fields() {
			if f.Exported() || f.Embedded() {
				next = append(next, f.Type())
			}
		}
	case *types.Interface:
		for m := range typ.Methods() {
			next = append(next, m.Type())
		}
	case *types.Signature:
		for _, v := range slices.Concat(slices.Collect(typ.Params().Variables()), slices.Collect(typ.Results().Variables())) {
			next = append(next, v.Type())
		}
	case *types.Map:
		next = append(next, typ.Key(), typ.Elem())
	case interface{ Elem() types.Type }: // a pointer, slice, array or channel
		next = append(next, typ.Elem())
	}
	for _, typ := range next {
		walkExported(typ, visit)
	}
}

// checked holds type-checked packages by import path.
type checked map[string]*types.Package

func (c checked) Import(path string) (*types.Package, error) {
	if vendored := c["vendor/"+path]; c[path] == nil { // the standard library's own dependencies
		return vendored, nil
	}
	return c[path], nil
}

// declarations returns the top-level declarations of this module's packages that match the patterns or that they
// import, by names such as "cluster/config.Config". It reads the source, since export data omits private types.
func declarations(t *testing.T, module string, patterns ...string) map[string]types.Object {
	t.Setenv("CGO_ENABLED", "0")
	const format = "{{.ImportPath}}\t{{.Dir}}{{range .GoFiles}}\t{{.}}{{end}}"
	declared, done, set := map[string]types.Object{}, checked{"unsafe": types.Unsafe}, token.NewFileSet()
	for line := range strings.Lines(goList(t, root, append([]string{"-deps", "-f", format}, patterns...)...)) {
		words := strings.Split(strings.TrimSpace(line), "\t")
		path, dir := words[0], words[1]
		if done[path] != nil {
			continue
		}
		var files []*ast.File
		for _, name := range words[2:] {
			file, err := parser.ParseFile(set, filepath.Join(dir, name), nil, parser.SkipObjectResolution)
			if err != nil {
				t.Fatal(err)
			}
			files = append(files, file)
		}
		pkg, err := (&types.Config{Importer: done, IgnoreFuncBodies: true}).Check(path, set, files, nil)
		if err != nil {
			t.Fatal(err)
		}
		done[path] = pkg
		if short, ours := strings.CutPrefix(path, module); ours {
			for _, name := range pkg.Scope().Names() {
				declared[short+"."+name] = pkg.Scope().Lookup(name)
			}
		}
	}
	return declared
}
