package docs_test

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

const maxFields, maxMethods = 25, 80

// oversized lists the types that may exceed maxFields or maxMethods, with the reasons.
var oversized = map[string]string{
	"cluster/status.Status":                  "released programs select its fields directly, and it is a flat JSON object between nodes of all releases",
	"cluster/internal/control/health.Report": "a few fields beside an embedded status.Status",
	"cluster/config.Config":                  "one field for each of the 25 top-level keys of the configuration file, and the warnings from loading it",
}

//test:long
func TestTypes(t *testing.T) {
	module := strings.TrimSpace(goList(t, "..", "-m")) + "/"
	declared := declarations(t, module, "./client/...", "./cluster/...")
	t.Run("the Go API names no internal type", func(t *testing.T) { checkPublic(t, module, declared) })
	t.Run("cluster has no large type", func(t *testing.T) { checkSizes(t, declared) })
}

func checkPublic(t *testing.T, module string, declared map[string]types.Object) {
	publicPackages := strings.Fields(read(t, "public-packages.txt")) // the Go API: see ADR 54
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

// checkSizes counts promoted fields and methods too, so that embedding does not make a type small.
func checkSizes(t *testing.T, declared map[string]types.Object) {
	large := map[string]bool{}
	for name, obj := range declared {
		if _, isType := obj.(*types.TypeName); !isType || !strings.HasPrefix(name, "cluster") {
			continue
		}
		fields, methods := countFields(obj.Type(), obj.Pkg()), countMethods(obj.Type(), obj.Pkg())
		large[name] = fields > maxFields || methods > maxMethods
		if large[name] && oversized[name] == "" {
			t.Errorf("%s has %d fields and %d methods, want at most %d and %d: split it", name, fields, methods, maxFields, maxMethods)
		}
	}
	for name := range oversized {
		if !large[name] {
			t.Errorf("%s needs no exception: remove it from oversized", name)
		}
	}
}

// countFields returns how many fields of typ the package from can select. An embedded struct counts as its fields.
func countFields(typ types.Type, from *types.Package) (n int) {
	if p, ok := typ.(*types.Pointer); ok {
		typ = p.Elem()
	}
	if s, ok := typ.Underlying().(*types.Struct); ok {
		for f := range s.Fields() {
			switch {
			case f.Embedded():
				n += max(countFields(f.Type(), from), 1)
			case f.Exported() || f.Pkg() == from:
				n++
			}
		}
	}
	return n
}

// countMethods returns how many methods of typ the package from can call.
func countMethods(typ types.Type, from *types.Package) (n int) {
	if !types.IsInterface(typ) {
		typ = types.NewPointer(typ)
	}
	for m := range types.NewMethodSet(typ).Methods() {
		if m.Obj().Exported() || m.Obj().Pkg() == from {
			n++
		}
	}
	return n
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
	for line := range strings.Lines(goList(t, "..", append([]string{"-deps", "-f", format}, patterns...)...)) {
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
