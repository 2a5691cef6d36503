//go:build unix

package performance

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

const (
	docs     = "../../../../docs/reference"
	oldTable = "| at 70.1 ms | phonond | etcd |\n|---|--:|--:|\n| write | 1 | 2 |\n| queue | 3 | |\n"
	newTable = "| at 72 ms | phonond | etcd |\n|---|--:|--:|\n| write | 4 | 5 |\n| queue | 6 | |\n"
)

func sectionText(title, command, table string) string {
	return "## " + title + "\n\n```\n" + command + "\n```\n\n" + table + "\nProse.\n"
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func readFile(t *testing.T, path ...string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(path...))
	must(t, err)
	return string(text)
}

func tempFile(t *testing.T, text string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "performance.md")
	must(t, os.WriteFile(path, []byte(text), 0o644))
	return path
}

func TestCommittedPicturesMatchTables(t *testing.T) {
	path := tempFile(t, readFile(t, docs, "performance.md"))
	must(t, Run(t.Context(), []string{"-page", path, "-redraw"}))
	for _, name := range []string{"performance.md", "throughput.svg", "round-trips.svg"} {
		if readFile(t, filepath.Dir(path), name) != readFile(t, docs, name) {
			t.Errorf("docs/reference/%s is out of date: run make performance PERFORMANCE=-redraw", name)
		}
	}
}

func TestIncompleteOutputLeavesSectionUnchanged(t *testing.T) {
	for want, output := range map[string]string{
		"no table with the columns":     "| at 72 ms | phonond |\n|---|--:|\n| write | 4 |\n| queue | 6 |\n",
		`no row "queue"`:                strings.Replace(newTable, "| queue | 6 | |\n", "", 1),
		`row "write", column "etcd"`:    strings.Replace(newTable, "5", "", 1),
		`row "write", column "phonond"`: strings.Replace(newTable, "4", "NaN", 1),
	} {
		before := sectionText("A", "make bench", oldTable)
		s := section{text: before}
		err := s.update(output, "1.0")
		if err == nil || !strings.Contains(err.Error(), want) || s.text != before {
			t.Errorf("got error %v, want %s; the section is:\n%s", err, want, s.text)
		}
	}
}

func TestSectionKeepsOnlyItsOwnColumns(t *testing.T) {
	const (
		old    = "| clients | phonond | p99 |\n|---|--:|--:|\n| 1 | 2 | 3 |\n"
		output = "| clients | redis | p99 | phonond | p99 | CPU |\n|---|--:|--:|--:|--:|--:|\n| 1 | 4 | 5 | 6 | 7 | 8 |\n"
		want   = "| clients | phonond | p99 |\n|---|--:|--:|\n| 1 | 6 | 7 |\n"
	)
	s := section{text: sectionText("A", "make bench", old)}
	must(t, s.update(output, "1.0"))
	if !strings.Contains(s.text, want) {
		t.Errorf("got\n%s\nwant the table\n%s", s.text, want)
	}
}

func TestRunContinuesAfterFailedCommand(t *testing.T) {
	command := "cat " + tempFile(t, "load 0.1\n\n| other |\n|---|\n| 1 |\n\n"+newTable)
	broken := sectionText("Broken", command+" missing-file", oldTable)
	path := tempFile(t, readFile(t, docs, "performance.md")+broken+sectionText("Good", "# old\n"+command, oldTable))

	benchmarks := []benchmark{{path: path, anchor: "broken"}, {path: path, anchor: "good"}}
	err := measureAll(t.Context(), benchmarks, environment{version: "1.0", machine: "abacus"}, false)
	if err == nil || !strings.Contains(err.Error(), `"-only broken"`) {
		t.Errorf("got error %v, want advice to repeat the broken section", err)
	}
	got := readFile(t, path)
	good := sectionText("Good", "# measured with phonond 1.0\n"+command, newTable)
	for _, want := range []string{broken, good, "\nTest machine: abacus\n"} {
		if !strings.Contains(got, want) {
			t.Errorf("the page lacks:\n%s", want)
		}
	}
}

func TestDryRunFindsMissingFiguresAndWritesNothing(t *testing.T) {
	before := readFile(t, docs, "performance.md") + sectionText("Silent", "true", oldTable) +
		sectionText("Good", "cat "+tempFile(t, newTable), oldTable)
	path := tempFile(t, before)

	benchmarks := []benchmark{{path: path, anchor: "silent"}, {path: path, anchor: "good"}}
	err := measureAll(t.Context(), benchmarks, environment{}, true)
	if err == nil || !strings.Contains(err.Error(), `"-only silent -dry-run"`) {
		t.Errorf("got error %v, want advice to repeat the dry run of the silent section", err)
	}
	must(t, Run(t.Context(), []string{"-page", path, "-redraw", "-dry-run"}))
	files, err := os.ReadDir(filepath.Dir(path))
	must(t, err)
	if len(files) != 1 || readFile(t, path) != before {
		t.Errorf("the dry run has written to %v", files)
	}
}

func TestOnlyGeneratedSectionsCanBeSelected(t *testing.T) {
	first := tempFile(t, sectionText("A, or B", "true", oldTable))
	second := tempFile(t, sectionText("C", "true", oldTable)+"## D\n\nThis section has no command.\n")
	a, c := benchmark{path: first, anchor: "a-or-b"}, benchmark{path: second, anchor: "c"}
	for _, tc := range []struct {
		only, skip string
		want       []benchmark
	}{
		{want: []benchmark{a, c}},
		{only: "c", want: []benchmark{c}},
		{skip: "c", want: []benchmark{a}},
		{only: "d"},
		{skip: "unknown"},
	} {
		got, err := selectBenchmarks([]string{first, second}, splitList(tc.only), splitList(tc.skip))
		if !slices.Equal(got, tc.want) || (err != nil) != (tc.want == nil) {
			t.Errorf("%+v: got %v, %v", tc, got, err)
		}
	}
}
