package docs_test

import (
	"io/fs"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// TestManualDescribesTodaysProduct rejects what belongs in the history of commits. Releases are called by their numbers.
func TestManualDescribesTodaysProduct(t *testing.T) {
	pages := []string{"../README.md", "../CHANGELOG.md"}
	err := filepath.WalkDir(".", func(path string, _ fs.DirEntry, err error) error {
		if strings.HasSuffix(path, ".md") {
			pages = append(pages, path)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	for _, page := range pages {
		for _, found := range history(read(t, page)) {
			t.Errorf("%s has %q: describe the product as it is, without commits, issues or past runs", page, found)
		}
	}
}

func TestHistoryIsRecognized(t *testing.T) {
	for text, want := range map[string]string{
		"as in b77a793, but":          "b77a793",
		"at `8da3d6e7`":               "8da3d6e7",
		"0.3.1-dev.20270105+7a9b61c":  "7a9b61c",
		strings.Repeat("0a", 20):      "",
		"fixed (#76)":                 "#76",
		"see Issue 76":                "Issue 76",
		"It is no\nlonger needed":     "no\nlonger",
		"Not measured":                "Not measured",
		"waits no longer than 2 ms":   "",
		"5000000 keys were defaced":   "",
		"the cluster `prod/3fa2c1d9`": "",
		"prod-1Z-5f3a9c1e.backup":     "",
		"the replica east-1#2":        "",
		"[From](upgrades.md#030)":     "",
		"[#695](https://github.com/hashicorp/raft/issues/695)": "",
	} {
		if got := strings.Join(history(text), ","); got != want {
			t.Errorf("history(%q) = %q, want %q", text, got, want)
		}
	}
}

var (
	// externalLink matches a link to another site, where the issues of libraries may be cited.
	externalLink = regexp.MustCompile(`\[[^\]]*\]\(https?://[^)]*\)`)
	// hexWord matches an abbreviated commit hash. Longer ones are the SHA-1 of scripts, and one after "/" or "-" is a cluster's id.
	hexWord = regexp.MustCompile(`(?:^|[^\w/-])([0-9a-f]{7,12})\b`)
	phrase  = regexp.MustCompile(`(?i)\B#\d+\b|\bissues?\s+\d+|\bnot\s+measured\b|\bno\s+longer\b(\s+than\b)?`)
)

// history returns the commit hashes, issue numbers and phrases about the past in a page.
func history(page string) (found []string) {
	page = externalLink.ReplaceAllString(page, "")
	for _, m := range hexWord.FindAllStringSubmatch(page, -1) {
		if strings.ContainsAny(m[1], "0123456789") && strings.ContainsAny(m[1], "abcdef") {
			found = append(found, m[1])
		}
	}
	for _, m := range phrase.FindAllStringSubmatch(page, -1) {
		if comparison := m[1] != ""; !comparison {
			found = append(found, m[0])
		}
	}
	return found
}
