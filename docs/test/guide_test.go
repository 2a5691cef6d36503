package docs_test

import (
	"regexp"
	"strings"
	"testing"
)

// TestGoGuideMatchesTestedCode checks that the Go code in the manual appears in a file that tests run.
func TestGoGuideMatchesTestedCode(t *testing.T) {
	code := read(t, "../client/guide_test.go") + read(t, "examples/guard_test.go") +
		read(t, "examples/lock/main.go") + read(t, "examples/counter/main.go")
	blocks := regexp.MustCompile("(?s)```go\n(.*?)```").FindAllStringSubmatch(read(t, "use/go-client.md"), -1)
	if len(blocks) == 0 {
		t.Error("go-client.md has no Go code blocks")
	}
	for _, block := range blocks {
		for part := range strings.SplitSeq(block[1], "\n\n") {
			if !strings.Contains(code, part) {
				t.Errorf("Go code in the manual is in no file that tests run:\n%s", part)
			}
		}
	}
}
