// Package boundaries_test checks what packages may import, and what the Go API may expose.
package boundaries_test

import (
	"maps"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"
)

const root = "../.."

// forbidden lists what the packages in a folder must not import. The compiler enforces the rest, through "internal".
var forbidden = map[string][]string{
	"client":     {"cluster", "cmd", "fsm", "redisproto", "scripts"},
	"redisproto": {"client", "cluster", "cmd", "fsm", "scripts"},
	"fsm":        {"client", "cluster", "cmd", "scripts", "os", "github.com/hashicorp"}, // it is deterministic

	"cluster/shared":   {"cluster/internal"},
	"cluster/internal": {"cmd"},
	"cmd":              {"cluster/test", "scripts"},

	"cluster/shared/input": {"client", "cluster", "cmd", "fsm", "redisproto", "scripts", "github.com"}, // see allowed
}

// allowed lists the exceptions, by importer. The client must read a password file exactly as a node does.
var allowed = map[string]string{"client/endpoint": "cluster/shared/input"}

// areas lists the folders of cluster/internal from the top down. None may import one that comes before it.
var areas = []string{
	"node", "commands", "observe", "control", "route", "peer", "group", "mirrortoredis", "placement",
	"connlimit", "tasks", "late",
}

func TestNoPackageHasAForbiddenImport(t *testing.T) {
	rules := maps.Clone(forbidden)
	for i, area := range areas {
		folder := "cluster/internal/" + area
		for _, above := range areas[:i] {
			rules[folder] = append(rules[folder], "cluster/internal/"+above)
		}
	}
	module := strings.TrimSpace(goList(t, root, "-m")) + "/"
	for folder, banned := range rules {
		const format = `{{range .Imports}}{{$.ImportPath}} {{.}}{{"\n"}}{{end}}`
		for line := range strings.Lines(goList(t, root, "-f", format, "./"+folder+"/...")) {
			importer, imported, _ := strings.Cut(strings.TrimSpace(line), " ")
			if imported == module+allowed[strings.TrimPrefix(importer, module)] {
				continue
			}
			for _, prefix := range banned {
				if strings.HasPrefix(strings.TrimPrefix(imported, module)+"/", prefix+"/") {
					t.Errorf("%s imports %s, but %s must not use %s", importer, imported, folder, prefix)
				}
			}
		}
	}
}

// TestMainModuleHasNoTestOnlyDependencies checks that the binaries or the client use every direct
// requirement of go.mod, and that the main module's tests need no other module of this repository.
func TestMainModuleHasNoTestOnlyDependencies(t *testing.T) {
	const module = "{{with .Module}}{{.Path}}{{end}}"
	shipped := strings.Fields(goList(t, root, "-deps", "-f", module, "./cmd/...", "./client/..."))
	const direct = "{{with .Module}}{{if not .Indirect}}{{.Path}}{{end}}{{end}}"
	required := strings.Fields(goList(t, root, "-deps", "-test", "-f", direct, "./..."))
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
	tested := strings.Fields(goList(t, root+"/scripts", "-deps", "-f", format, "../cmd/...", "../client/..."))
	for module := range strings.FieldsSeq(goList(t, root, "-deps", "-f", format, "./cmd/...", "./client/...")) {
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
