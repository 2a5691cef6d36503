//go:build linux

package releasedmanual

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// exemption is a deliberate break. It applies the changelog's upgrade step to a released file, so that the rest of the
// file stays checked.
type exemption struct {
	changelog string // the sentence of CHANGELOG.md that lists the break
	file      string // such as docs/use/locks.md
	old, new  string
}

var exemptions = []exemption{{
	changelog: "`phonond dev` prints its URL, and `--port 0` picks free ports.",
	file:      "docs/start/tutorial.md",
	old:       "\nready\n",
	new:       "\nurl      redis://127.0.0.1:6379,127.0.0.1:6380,127.0.0.1:6381,127.0.0.1:6382\nready\n",
}, {
	changelog: "A mirror copies all keys, not only those with a dot.",
	file:      "docs/start/tutorial.md",
	old:       "copies records to a Redis",
	new:       "copies keys to a Redis",
}}

// minQuoteWords keeps a quote from matching the changelog by chance.
const minQuoteWords = 5

// apply edits the file below root.
func (e exemption) apply(root, changelog string) error {
	quote := strings.Fields(e.changelog)
	if len(quote) < minQuoteWords || !strings.Contains(oneLine(changelog), strings.Join(quote, " ")) {
		return fmt.Errorf("the exemption for %s quotes %q, which is no sentence of CHANGELOG.md", e.file, e.changelog)
	}
	path := filepath.Join(root, e.file)
	text, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	if e.old == "" || !strings.Contains(string(text), e.old) {
		return fmt.Errorf("the exemption for %s replaces %q, which is not in that file", e.file, e.old)
	}
	return os.WriteFile(path, []byte(strings.ReplaceAll(string(text), e.old, e.new)), 0o600)
}

func oneLine(text string) string { return strings.Join(strings.Fields(text), " ") }

func TestExemptionMustQuoteTheChangelogAndChangeItsFile(t *testing.T) {
	const changelog, quote = "- The flag `--old` is gone:\n  use `--new`.\n", "The flag `--old` is gone: use `--new`."
	dir := t.TempDir()
	check(t, os.WriteFile(filepath.Join(dir, "page.md"), []byte("run --old"), 0o600))
	for _, e := range []exemption{
		{changelog: "The flag `--other` is gone too.", file: "page.md", old: "--old"},
		{changelog: "is gone", file: "page.md", old: "--old"},
		{changelog: quote, file: "page.md", old: "--other"},
	} {
		if e.apply(dir, changelog) == nil {
			t.Errorf("%+v was accepted", e)
		}
	}
	check(t, exemption{changelog: quote, file: "page.md", old: "--old", new: "--new"}.apply(dir, changelog))
	if got := read(t, dir, "page.md"); got != "run --new" {
		t.Errorf("the page is %q, want the new flag", got)
	}
}
