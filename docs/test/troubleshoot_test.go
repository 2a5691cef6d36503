package docs_test

import (
	"go/ast"
	"go/parser"
	"go/token"
	"regexp"
	"strconv"
	"strings"
	"testing"
)

// TestTroubleshootingQuotesExistingMessages checks that each message in the first column of a table in
// troubleshoot.md occurs in the server's string literals. "..." stands for omitted text.
func TestTroubleshootingQuotesExistingMessages(t *testing.T) {
	literals := stringLiterals(t, "../cluster", "../cmd/phonond", "../redisproto", "../fsm")
	messages := 0
	for line := range strings.Lines(read(t, "operate/troubleshoot.md")) {
		symptom, _, _ := strings.Cut(strings.TrimPrefix(line, "|"), " | ")
		if !strings.HasPrefix(line, "| `") {
			continue
		}
		for _, message := range regexp.MustCompile("`([^`]+)`").FindAllStringSubmatch(symptom, -1) {
			messages++
			for part := range strings.SplitSeq(message[1], "...") {
				part = strings.TrimSpace(part)
				if !strings.Contains(literals, part) {
					t.Errorf("troubleshoot.md quotes %q, which is in no string literal of the server", part)
				}
			}
		}
	}
	if messages < 30 {
		t.Errorf("found %d messages in troubleshoot.md, want at least 30", messages)
	}
}

// stringLiterals concatenates the string literals of all non-test Go files below dirs. It adds no separator, so
// literals joined by + match as one string.
func stringLiterals(t *testing.T, dirs ...string) string {
	t.Helper()
	var b strings.Builder
	for _, dir := range dirs {
		for _, path := range files(t, dir, ".go") {
			if strings.HasSuffix(path, "_test.go") {
				continue
			}
			file, err := parser.ParseFile(token.NewFileSet(), path, nil, 0)
			if err != nil {
				t.Fatal(err)
			}
			ast.Inspect(file, func(n ast.Node) bool {
				if lit, ok := n.(*ast.BasicLit); ok && lit.Kind == token.STRING {
					text, _ := strconv.Unquote(lit.Value)
					b.WriteString(text)
				}
				return true
			})
		}
	}
	return b.String()
}
