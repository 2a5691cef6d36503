//go:build linux

package releasedmanual

import (
	"go/ast"
	"go/parser"
	"go/token"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// The prose tells users about names that no program shows. Each word of a code span that was a name in the released
// client must still be one.
func TestNamesInTheProseExist(t *testing.T) {
	identifier := regexp.MustCompile(`\w+`)
	for language, tc := range map[string]struct {
		names func(t *testing.T, root string) map[string]bool
		want  int
	}{
		"Go":     {goNames, 50},
		"Python": {pythonNames, 100},
	} {
		t.Run(language, func(t *testing.T) {
			before, now := tc.names(t, released), tc.names(t, tree)
			documented := map[string]string{} // a page for each name
			for _, p := range releasedPages(t) {
				for _, word := range identifier.FindAllString(strings.Join(p.inline, " "), -1) {
					if before[word] {
						documented[word] = p.path
					}
				}
			}
			for name, path := range documented {
				if !now[name] {
					t.Errorf("%s names %s, which the client no longer has", path, name)
				}
			}
			wantAtLeast(t, "names", len(documented), tc.want)
		})
	}
}

// goNames returns the exported names of the Go client: declarations, and the methods and fields of exported types.
func goNames(t *testing.T, root string) map[string]bool {
	names := map[string]bool{}
	for _, pkg := range []string{"client", "client/sqlguard"} {
		paths, err := filepath.Glob(filepath.Join(root, pkg, "*.go"))
		check(t, err)
		for _, path := range paths {
			if strings.HasSuffix(path, "_test.go") {
				continue
			}
			file, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.ParseComments)
			check(t, err)
			ast.FileExports(file)
			ast.Inspect(file, func(node ast.Node) bool {
				var declared []*ast.Ident
				switch n := node.(type) {
				case *ast.GenDecl: // a word such as Status does not stand for a deprecated alias
					return !strings.Contains(n.Doc.Text(), "Deprecated:")
				case *ast.FuncDecl:
					names[n.Name.Name] = true
					return false
				case *ast.TypeSpec:
					declared = []*ast.Ident{n.Name}
				case *ast.ValueSpec:
					declared = n.Names
				case *ast.Field:
					declared = n.Names
				}
				for _, name := range declared {
					names[name.Name] = name.IsExported()
				}
				return true
			})
		}
	}
	return names
}

// pythonNames returns the public names of the Python package.
func pythonNames(t *testing.T, root string) map[string]bool {
	cmd := exec.CommandContext(t.Context(), python, "-B", "testdata/public_names.py")
	cmd.Env = append(os.Environ(), "PYTHONPATH="+filepath.Join(root, "client/python"))
	cmd.Stderr = os.Stderr
	output, err := cmd.Output()
	check(t, err)
	names := map[string]bool{}
	for name := range strings.FieldsSeq(string(output)) {
		names[name] = true
	}
	return names
}
