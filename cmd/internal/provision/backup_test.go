package provision

import (
	"io"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"phonond/cmd/phononctl/backup/nightly"
)

func TestInitConfiguresNightlyBackupsOnEveryNode(t *testing.T) {
	dir := t.TempDir()
	expect := func(want nightly.Settings) {
		t.Helper()
		for _, id := range []string{"a", "b", "c"} {
			if got, err := nightly.ReadSettings(filepath.Join(dir, "nodes", id, nightly.SettingsFile)); err != nil ||
				got != want {
				t.Errorf("node %s: got %+v, %v; want %+v", id, got, err, want)
			}
		}
	}
	want := nightly.DefaultSettings()
	mustInit(t, dir, fourNodes)
	expect(want)

	want.Keep, want.Upload = 3, `put<"$1"`
	before := mustInit(t, dir, `--set backup.keep=3 --set backup.upload=put<"$1"`)
	expect(want)
	for _, bad := range []string{"backup.keep=none", "backup.upload=put", "backup.kept="} {
		if code, out := runInit(dir, "--set "+bad); code != 2 || !maps.Equal(tree(t, dir), before) {
			t.Errorf("%s: exit code %d, %s; want 2 and the same files", bad, code, out)
		}
	}

	mustInit(t, dir, "--set backup.keep= --set backup.upload= --set backup.enabled=")
	expect(nightly.DefaultSettings())
}

func TestRenewalKeepsAnUploadThatWasAddedByHand(t *testing.T) {
	dir := t.TempDir()
	mustInit(t, dir, fourNodes)
	a := filepath.Join(dir, "nodes/a")
	in := installer{to: filepath.Join(t.TempDir(), "phonond"), group: os.Getgid()}
	if err := in.copy(a, io.Discard, io.Discard); err != nil {
		t.Fatal(err)
	}
	byHand := tree(t, a)[nightly.SettingsFile] + "upload=put $1\n"
	write(t, filepath.Join(in.to, nightly.SettingsFile), byHand)
	if err := in.copy(a, io.Discard, io.Discard); err == nil ||
		!strings.Contains(err.Error(), "backup.conf has been edited") {
		t.Errorf("install: got %v, want a refusal", err)
	}
	write(t, filepath.Join(a, nightly.SettingsFile), byHand)
	if code, out := runInit(dir, ""); code == 0 || !strings.Contains(out, "backup.conf has been edited") {
		t.Errorf("init: exit code %d, %s; want a refusal", code, out)
	}
}
