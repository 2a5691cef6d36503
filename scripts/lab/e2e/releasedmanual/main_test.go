//go:build linux

package releasedmanual

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"phonond/scripts/harness/proctest"
	"phonond/scripts/harness/testtool"
)

const (
	release  = "0.7.0"
	checkout = "../../../.."
)

// fromRelease lists the files and directories in which the release replaces the checkout.
var fromRelease = []string{
	"README.md", "client/python/README.md", "docs/start", "docs/use", "docs/operate", "docs/reference",
	"docs/monitoring",

	"docs/examples/README.md", "docs/examples/schema.sql", "docs/examples/consumer", "docs/examples/counter",
	"docs/examples/lock", "docs/examples/metering", "docs/examples/python",

	// The tests that run them. The first two also contain the Go fragments of the manual.
	"client/guide_test.go", "docs/examples/guard_test.go", "docs/examples/examples_test.go", "docs/test",
	"scripts/lab/e2e/snippets", "client/python/tests",
}

var (
	released string // the release's source, less fromRelease
	tree     string // a copy of the checkout, with fromRelease, and today's programs in bin
)

func TestMain(m *testing.M) {
	dir, err := os.MkdirTemp("", "phonond-released-manual-")
	if err != nil {
		log.Fatal(err)
	}
	released, tree = filepath.Join(dir, "released"), filepath.Join(dir, "tree")
	code := 1
	if err := assemble(context.Background()); err != nil {
		log.Print(err)
	} else {
		testtool.Isolate()
		os.Setenv("REQUIRE_TOOLS", "1")
		os.Setenv("GOWORK", filepath.Join(tree, "scripts/go.work"))
		code = m.Run()
	}
	os.RemoveAll(dir)
	os.Exit(code)
}

// assemble creates the directories released and tree.
func assemble(ctx context.Context) error {
	if err := errors.Join(proctest.Export(ctx, release, released), copyCheckout(ctx)); err != nil {
		return err
	}
	for _, path := range fromRelease {
		to := filepath.Join(tree, path)
		if err := errors.Join(os.RemoveAll(to), os.Rename(filepath.Join(released, path), to)); err != nil {
			return err
		}
	}

	changelog, err := os.ReadFile(filepath.Join(tree, "CHANGELOG.md"))
	if err != nil {
		return err
	}
	for _, e := range exemptions {
		if err := e.apply(tree, string(changelog)); err != nil {
			return err
		}
	}

	if _, err := proctest.Build(ctx, filepath.Join(tree, "bin")); err != nil {
		return err
	}
	_, err = proctest.BuildPhononctl(ctx, filepath.Join(tree, "bin"))
	return err
}

// copyCheckout copies the files that git does not ignore to tree, with their uncommitted changes.
func copyCheckout(ctx context.Context) error {
	list := exec.CommandContext(ctx, "git", "-C", checkout, "ls-files", "-z", "-co", "--exclude-standard")
	paths, err := list.Output()
	if err != nil {
		return fmt.Errorf("%s: %w", list, err)
	}
	for path := range strings.SplitSeq(strings.TrimSuffix(string(paths), "\x00"), "\x00") {
		content, err := os.ReadFile(filepath.Join(checkout, path))
		if errors.Is(err, fs.ErrNotExist) { // it is deleted, but that is not staged
			continue
		}
		to := filepath.Join(tree, path)
		if err := errors.Join(err, os.MkdirAll(filepath.Dir(to), 0o700), os.WriteFile(to, content, 0o700)); err != nil {
			return err
		}
	}
	return nil
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func read(t *testing.T, path ...string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(path...))
	check(t, err)
	return string(text)
}

// wantAtLeast guards against a pattern that has stopped matching, with which a test would check nothing.
func wantAtLeast(t *testing.T, what string, found, want int) {
	t.Helper()
	t.Logf("found %d %s", found, what)
	if found < want {
		t.Errorf("want at least %d %s", want, what)
	}
}

// page is the code on a released page.
type page struct {
	path   string
	shell  []string // the lines of the blocks that may have shell commands
	inline []string // the code spans of the prose
}

var (
	fencedBlock = regexp.MustCompile("(?ms)^ *```(\\w*)(.*?)^ *```")
	codeSpan    = regexp.MustCompile("`([^`]+)`")
)

func releasedPages(t *testing.T) (pages []page) {
	paths := []string{"README.md"}
	for _, dir := range []string{"start", "use", "operate", "reference", "examples"} {
		found, err := fs.Glob(os.DirFS(tree), "docs/"+dir+"/*.md")
		check(t, err)
		paths = append(paths, found...)
	}
	for _, path := range paths {
		p, text := page{path: path}, read(t, tree, path)
		for _, block := range fencedBlock.FindAllStringSubmatch(text, -1) {
			if language := block[1]; language == "" || language == "sh" || language == "console" {
				p.shell = append(p.shell, strings.Split(strings.ReplaceAll(block[2], "\\\n", ""), "\n")...)
			}
		}
		for _, span := range codeSpan.FindAllStringSubmatch(fencedBlock.ReplaceAllString(text, ""), -1) {
			p.inline = append(p.inline, oneLine(span[1]))
		}
		pages = append(pages, p)
	}
	return pages
}
