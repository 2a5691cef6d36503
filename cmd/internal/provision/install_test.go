package provision

import (
	"io"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"phonond/cluster/identity"
	"phonond/cluster/shared/pki"
	"phonond/scripts/harness/testtune"
)

func TestInstallRejectsForeignOrOlderCertificates(t *testing.T) {
	ours, theirs := testtune.MemoryDir(t), testtune.MemoryDir(t)
	mustInit(t, ours, fourNodes)
	mustInit(t, theirs, fourNodes)
	a := filepath.Join(ours, "nodes/a")
	in := installer{to: filepath.Join(testtune.MemoryDir(t), "phonond"), group: os.Getgid()}
	install := func() {
		t.Helper()
		if err := in.copy(a, io.Discard, io.Discard); err != nil || !maps.Equal(tree(t, in.to), tree(t, a)) {
			t.Fatalf("the installed files differ: %v", err)
		}
	}
	refused := func(from, want string) {
		t.Helper()
		before := tree(t, in.to)
		if err := in.copy(from, io.Discard, io.Discard); err == nil || !strings.Contains(err.Error(), want) ||
			!maps.Equal(tree(t, in.to), before) {
			t.Errorf("%s: %v; want %q and the same files", from, err, want)
		}
	}
	// simulate a copy that does not preserve file modes
	if err := os.Chmod(filepath.Join(a, "password"), 0o644); err != nil {
		t.Fatal(err)
	}
	install()
	for name, want := range map[string]os.FileMode{".": 0o750, "password": 0o640, "node.key": 0o640} {
		if info, err := os.Stat(filepath.Join(in.to, name)); err != nil || info.Mode().Perm() != want {
			t.Errorf("%s: %v, %v; want the mode %v", name, info, err, want)
		}
	}
	refused(ours, "is not the directory of a node")
	refused(filepath.Join(ours, "nodes/b"), "this machine is phonond://prod/east/a")
	refused(filepath.Join(theirs, "nodes/a"), "another CA")
	write(t, filepath.Join(a, "node.key"), "cut off")
	refused(a, "would not start")

	ca, _, err := pki.Open(filepath.Join(ours, "cluster-ca"), "", pki.Validity{})
	if err == nil {
		older := pki.Validity{From: time.Now().Add(-day), To: time.Now().Add(day)}
		err = ca.Node(filepath.Join(a, "node"), identity.Node{ClusterName: "prod", Region: "east", Node: "a"}, older)
	}
	if err != nil {
		t.Fatal(err)
	}
	refused(a, "is newer")

	mustInit(t, ours, "east=e.example.com")
	install()
	write(t, filepath.Join(in.to, configFile), tree(t, a)[configFile]+"max_memory: 1gb\n")
	refused(a, "has been edited")
	in.force = true
	install()
}

func TestInstallAsksForARestartOnlyIfASettingNeedsOne(t *testing.T) {
	dir := testtune.MemoryDir(t)
	in := installer{to: filepath.Join(testtune.MemoryDir(t), "phonond"), group: os.Getgid()}
	for _, tt := range []struct{ init, want string }{
		{fourNodes, ""},
		{"east=e.example.com", "a reload is enough"},
		{"--set log.level=debug", "a reload is enough"},
		{"--set max_memory=1gb", "Restart a running node to apply max_memory."},
		{"--set max_memory=1gb", ""},
	} {
		mustInit(t, dir, tt.init)
		var out strings.Builder
		if err := in.copy(filepath.Join(dir, "nodes/a"), &out, io.Discard); err != nil {
			t.Fatal(err)
		}
		_, got, _ := strings.Cut(out.String(), "\n")
		if !strings.Contains(got, tt.want) || tt.want == "" && got != "" {
			t.Errorf("after init %s, install prints %q, want %q", tt.init, got, tt.want)
		}
	}
}
