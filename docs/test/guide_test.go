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

// go doc does not show Example functions, so the package comment has code of its own.
func TestGoPackageCommentMatchesTestedCode(t *testing.T) {
	unindent := strings.NewReplacer("//\t", "", "\t", "").Replace
	code := unindent(read(t, "examples/overview_test.go"))
	blocks := regexp.MustCompile(`(?m)(^//\t.*\n)+`).FindAllString(read(t, "../client/doc.go"), -1)
	if len(blocks) == 0 {
		t.Error("client/doc.go has no code blocks")
	}
	for _, block := range blocks {
		if !strings.Contains(code, strings.TrimSpace(unindent(block))) {
			t.Errorf("code in client/doc.go is not in examples/overview_test.go:\n%s", block)
		}
	}
}
