package docs_test

import (
	"regexp"
	"testing"
)

// TestGuaranteesNameExistingTests fails when a test that is cited for a guarantee is renamed or deleted.
func TestGuaranteesNameExistingTests(t *testing.T) {
	const index = "develop/guarantee-tests.md"
	declaration := regexp.MustCompile(`(?m)^func (Test\w+)\(\w+ \*testing\.T\)`)
	declared := map[string]bool{}
	for _, path := range files(t, "..", "_test.go") {
		for _, match := range declaration.FindAllStringSubmatch(read(t, path), -1) {
			declared[match[1]] = true
		}
	}
	named := regexp.MustCompile(`\bTest[A-Z]\w*`).FindAllString(read(t, index), -1)
	if len(named) == 0 {
		t.Errorf("%s names no test", index)
	}
	for _, name := range named {
		if !declared[name] {
			t.Errorf("%s names %s, which does not exist", index, name)
		}
	}
}
