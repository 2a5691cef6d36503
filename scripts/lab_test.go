package scripts_test

import (
	"os"
	"regexp"
	"strings"
	"testing"
)

// findAll returns the submatches of a pattern in a file. There must be some.
func findAll(t *testing.T, path, pattern string) [][]string {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	matches := regexp.MustCompile(pattern).FindAllStringSubmatch(string(text), -1)
	if matches == nil {
		t.Fatalf("nothing in %s matches %s", path, pattern)
	}
	return matches
}

// The test reads the lab's source, because "make test" does not compile the lab.
func TestReleaseCheckRunsEveryLabCommand(t *testing.T) {
	checked := map[string]bool{}
	for line := range strings.Lines(findAll(t, "release-check.sh", `checks='([^']+)'`)[0][1]) {
		checked[strings.Fields(line)[0]] = true
	}
	var recipes string
	for _, rule := range findAll(t, "lab/lab.mk", `(?m)^([a-z-]+):.*\n((?:\t.*\n)+)`) {
		if checked[rule[1]] {
			recipes += rule[2]
		}
	}
	for _, command := range findAll(t, "lab/main.go", `\{\s*(?:name:\s*)?"([^"]+)",`) {
		if !strings.Contains(recipes, "bin/lab "+command[1]+" ") {
			t.Errorf("no target in release-check.sh runs bin/lab %s; add one, or delete the command", command[1])
		}
	}
}
