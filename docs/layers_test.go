// Package docs_test keeps the manual in sync with the code: it generates the reference pages from
// tables in the code, and checks the claims of the written pages.
package docs_test

import (
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"
)

// TestImportsMatchLayers compares the imports of all packages in the workspace with layers.txt, in which a package
// may import only those listed below it.
func TestImportsMatchLayers(t *testing.T) {
	out := goList(t, "../scripts", "-f", "{{if .GoFiles}}{{.ImportPath}}:{{range .Imports}} {{.}}{{end}}{{end}}", "work")
	code, _ := layers(out, strings.TrimSpace(goList(t, "..", "-m"))+"/")
	allowed, order := layers(read(t, "layers.txt"), "")
	for pkg, imports := range code {
		if !slices.Contains(order, pkg) {
			t.Errorf("package %s is not in layers.txt", pkg)
		}
		for _, i := range imports {
			if !slices.Contains(allowed[pkg], i) {
				t.Errorf("%s must not import %s", pkg, i)
			}
		}
	}
	for at, pkg := range order {
		if _, ok := code[pkg]; !ok {
			t.Errorf("layers.txt lists package %s, which does not exist", pkg)
		}
		for _, i := range allowed[pkg] {
			switch {
			case !slices.Contains(code[pkg], i):
				t.Errorf("%s does not import %s: remove the import from layers.txt", pkg, i)
			case slices.Index(order, i) <= at:
				t.Errorf("%s is above %s in layers.txt: a package may import only those listed below it", i, pkg)
			}
		}
	}
}

// TestFoldersHaveNoImportCycles checks the entries of each folder, at any depth. A subfolder counts as one entry, with
// everything below it, and the folder's own files as another. The compiler rules out only cycles between packages.
func TestFoldersHaveNoImportCycles(t *testing.T) {
	imports, _ := layers(read(t, "layers.txt"), "")
	edges := map[string]map[string]string{} // for each pair of entries, one of the imports between them
	for pkg, list := range imports {
		for _, imported := range list {
			from, to := siblings(pkg, imported)
			if edges[from] == nil {
				edges[from] = map[string]string{}
			}
			edges[from][to] = pkg + " imports " + imported
		}
	}
	visited := map[string]bool{}
	var visit func(entry string, path, reasons []string)
	visit = func(entry string, path, reasons []string) {
		if i := slices.Index(path, entry); i >= 0 {
			t.Errorf("%s depend on each other: %s", strings.Join(path[i:], ", "), strings.Join(reasons[i:], "; "))
		} else if !visited[entry] {
			visited[entry] = true
			for next, reason := range edges[entry] {
				visit(next, append(path, entry), append(reasons, reason))
			}
		}
	}
	for entry := range edges {
		visit(entry, nil, nil)
	}
}

// siblings returns the entries that contain two different packages, in the deepest folder that contains both.
func siblings(a, b string) (string, string) {
	as, bs := strings.Split(a+"/*.go", "/"), strings.Split(b+"/*.go", "/")
	depth := 0
	for as[depth] == bs[depth] {
		depth++
	}
	return strings.Join(as[:depth+1], "/"), strings.Join(bs[:depth+1], "/")
}

// TestMainModuleHasNoTestOnlyDependencies checks that the binaries or the client use every direct
// requirement of go.mod, and that the main module's tests need no other module of this repository.
func TestMainModuleHasNoTestOnlyDependencies(t *testing.T) {
	const module = "{{with .Module}}{{.Path}}{{end}}"
	shipped := strings.Fields(goList(t, "..", "-deps", "-f", module, "./cmd/...", "./client/..."))
	const direct = "{{with .Module}}{{if not .Indirect}}{{.Path}}{{end}}{{end}}"
	required := strings.Fields(goList(t, "..", "-deps", "-test", "-f", direct, "./..."))
	slices.Sort(required)
	for _, path := range slices.Compact(required) {
		if !slices.Contains(shipped, path) {
			t.Errorf("only tests use %s: move them to the module in scripts/lab", path)
		}
	}
}

// TestWorkspaceUsesShippedVersions checks that no other module raises the version of a dependency:
// "make test" would then test different code from what "make build" ships.
func TestWorkspaceUsesShippedVersions(t *testing.T) {
	const format = "{{with .Module}}{{.Path}}@{{.Version}}{{end}}"
	tested := strings.Fields(goList(t, "../scripts", "-deps", "-f", format, "../cmd/...", "../client/..."))
	for module := range strings.FieldsSeq(goList(t, "..", "-deps", "-f", format, "./cmd/...", "./client/...")) {
		if !slices.Contains(tested, module) {
			t.Fatalf("the binaries use %s, but the workspace in scripts/go.work selects another version", module)
		}
	}
}

// goList runs "go list" in dir. It uses the workspace only if dir is inside it.
func goList(t *testing.T, dir string, args ...string) string {
	t.Helper()
	cmd := exec.Command("go", append([]string{"list"}, args...)...)
	cmd.Dir, cmd.Env, cmd.Stderr = dir, append(os.Environ(), "GOWORK="), os.Stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("go list in %s: %v", dir, err)
	}
	return string(out)
}

// layers parses lines of the form "package: import import". It keeps only the imports that start
// with prefix, and strips the prefix.
func layers(text string, prefix string) (imports map[string][]string, order []string) {
	imports = map[string][]string{}
	for line := range strings.Lines(text) {
		pkg, list, ok := strings.Cut(strings.TrimPrefix(line, prefix), ":")
		if !ok {
			continue
		}
		imports[pkg], order = nil, append(order, pkg)
		for _, i := range strings.Fields(list) {
			if name, ours := strings.CutPrefix(i, prefix); ours {
				imports[pkg] = append(imports[pkg], name)
			}
		}
	}
	return imports, order
}
