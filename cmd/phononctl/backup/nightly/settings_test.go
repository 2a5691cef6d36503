package nightly

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

func read(t *testing.T, text string) (Settings, error) {
	t.Helper()
	path := filepath.Join(t.TempDir(), SettingsFile)
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return ReadSettings(path)
}

func TestReadAcceptsOrdinaryVariants(t *testing.T) {
	want := DefaultSettings()
	want.Keep, want.MinInterval, want.Partial, want.Upload = 14, 2*time.Hour, true, `X=1 put "$1" 'a #b'`
	for _, newline := range []string{"\n", "\r\n", "\r"} {
		lines := []string{"\ufeff# comment", "", " Keep = 14 ", "min-interval=2 H", "partial=Yes", "upload=" + want.Upload}
		if got, err := read(t, strings.Join(lines, newline)); err != nil || got != want {
			t.Errorf("%q: got %+v, %v; want %+v", newline, got, err, want)
		}
	}
}

func TestReadAcceptsQuotesAndCommentsAsInEnvironmentFiles(t *testing.T) {
	for text, want := range map[string]string{
		`'put "$1"'`:    `put "$1"`,
		`"put $1"`:      `put $1`,
		`"my put" "$1"`: `"my put" "$1"`,
	} {
		if got, err := read(t, "keep=\"14\" # two weeks\nupload="+text); err != nil || got.Keep != 14 || got.Upload != want {
			t.Errorf("%s: got %+v, %v; want 14 files and %s", text, got, err, want)
		}
	}
}

func TestReadNamesTheBadLineWithoutQuotingIt(t *testing.T) {
	for text, want := range map[string]string{
		"keep=0":                   ":1: keep must be a number",
		"\nkeep=3\nKEEP=4":         ":3: keep is set twice",
		"timeout=60":               "timeout must be a duration",
		"enabled":                  "enabled must be true or false",
		"hunter2":                  "unknown backup setting",
		`upload=put "$1" &`:        "background",
		"upload=":                  `"$1"`,
		`upload=#put "$1"`:         `"$1"`,
		"upload=put --key hunter2": `"$1"`,
	} {
		if _, err := read(t, text); err == nil || !strings.Contains(err.Error(), want) ||
			strings.Contains(err.Error(), "hunter2") {
			t.Errorf("%q: got %v, want %q", text, err, want)
		}
	}
}

func TestUploadScriptExitsAfterAFailedAndList(t *testing.T) {
	for command, want := range map[string]string{
		`put "$1" && echo ok`:                      `put "$1" && echo ok`,
		`put "$1" && echo ok; true`:                `put "$1" && echo ok || exit; true`,
		`gzip -k "$1" && put "$1.gz" && :; rm x`:   `gzip -k "$1" && put "$1.gz" && : || exit; rm x`,
		`for b in a b; do put "$1" $b && :; done`:  `for b in a b; do put "$1" $b && : || exit; done`,
		`[ -f env ] && . env; put "$1"`:            `[ -f env ] && . env; put "$1"`,
		`put "$1" && : || other "$1"; true`:        `put "$1" && : || other "$1"; true`,
		`put "$1" || { logger "$1"; exit 1; }`:     `put "$1" || { logger "$1"; exit 1; }`,
		`if ! put "$1"; then exit 1; fi`:           `if ! put "$1"; then exit 1; fi`,
		`put "$1" 'a & b' 2>&1; rm "$1.x" || true`: `put "$1" 'a & b' 2>&1; rm "$1.x" || true`,
	} {
		if got, hidden := (Settings{Upload: command}).UploadScript(); got != want || hidden != nil {
			t.Errorf("%s becomes %s (%v), want %s", command, got, hidden, want)
		}
	}
}

func TestUploadScriptKeepsRetriesAndFallbacks(t *testing.T) {
	for _, command := range []string{
		`for i in 1 2 3; do put "$1" && exit 0; done; exit 1`, `cp "$1" a/ && exit 0; cp "$1" b/`,
		`put "$1" || rc=$?; rm -f x; exit ${rc:-0}`,
	} {
		if got, hidden := (Settings{Upload: command}).UploadScript(); got != command || hidden != nil {
			t.Errorf("%s becomes %s (%v)", command, got, hidden)
		}
	}
}

func TestUploadScriptReportsHiddenFailures(t *testing.T) {
	for _, command := range []string{
		`put "$1" & wait`, `put "$1" & # later`, `(put "$1" &)`, `coproc put "$1"`, `tee >(put) <"$1"`, `put "$1" || true`,
		`put "$1" || printf "%s failed" "$1"`, `put "$1" || mail -s "upload of $1 failed" ops`,
		`f=$1; put "$f" || true`, `put "$1" || rc=$?; true`,
		`put "$1" || echo "$1 failed"`, `put "$1" || exit 0`, `if put "$1"; then echo ok; fi`, `set +e; put "$1"; true`,
		`put "$1" 'hunter2`,
	} {
		if _, hidden := (Settings{Upload: command}).UploadScript(); hidden == nil ||
			strings.Contains(hidden.Error(), "hunter2") {
			t.Errorf("%s: got %v, want an error that does not quote the command", command, hidden)
		}
	}
}
