package main

import (
	"slices"
	"strings"
	"testing"

	"phonond/client/clienttest"
)

func TestRecoverCommandPreviewsDataLossAndAsksForConfirmation(t *testing.T) {
	left := m{
		"group", "system", "from", "b-1", "wall", 1766199761000, "silent", l{"a-1", "a-2"},
		"replicas", l{
			m{"node", "b-1", "replica", "b-1", "term", 2, "index", 19, "wall", 1766199761000},
			m{"node", "b-2", "replica", "b-2", "term", 2, "index", 18, "wall", 0},
		},
	}
	node := clienttest.Start(t, map[string]any{
		"PHONON.RECOVER system":          left,
		"PHONON.RECOVER system FROM b-1": clienttest.Status("OK"),
		"PHONON.RECOVER a":               clienttest.Error("ERR group a has a leader: there is nothing to recover"),
		"PHONON.RECOVER b":               m{"group", "b", "from", "b-1", "first", "system"},
		"PHONON.GROUPS":                  l{m{"group", "system", "leader", "b-1"}, m{"group", "b"}},
	})
	changed := func() bool { return slices.Contains(node.Received(), "PHONON.RECOVER system FROM b-1") }
	for _, tt := range []struct {
		args     string
		code     int
		wantText []string
		does     bool
	}{
		{
			args: "system --dry-run",
			code: exitOK,
			wantText: []string{
				"Node b-1 has replica b-1 with entry 19 of term 2, last written at 2025-12-20 03:02:41 UTC.",
				"never written", "are unreachable: a-1, a-2.", "would be recovered from replica b-1",
			},
		},
		// standard input is empty, so the confirmation prompt fails
		{args: "system", code: exitUsage, wantText: []string{"--yes skips the prompt"}},
		{args: "a --yes", code: exitFailed, wantText: []string{"nothing to recover"}},
		{
			args: "b --dry-run",
			code: exitOK,
			wantText: []string{
				"Clients lose the locks", "mirror's Redis may hold the only copy", "Older keys may be lost too",
				"Recover the group system first: phononctl recover system",
			},
		},
		{args: "b --yes", code: exitFailed, wantText: []string{"nothing was changed: recover the group system first"}},
		{args: "system --yes", code: exitOK, wantText: []string{"Group system has a leader again.", "Still without a leader: b."}, does: true},
	} {
		code, stdout, stderr := run(append([]string{"--addr", node.Addr, "recover"}, strings.Fields(tt.args)...)...)
		if code != tt.code || changed() != tt.does {
			t.Errorf("%s: exit code %d, want %d; change sent = %v", tt.args, code, tt.code, changed())
		}
		for _, text := range tt.wantText {
			if !strings.Contains(stdout+stderr, text) {
				t.Errorf("%s: %q is missing in\n%s%s", tt.args, text, stdout, stderr)
			}
		}
	}
}

func TestRecoverWithoutAGroupRecoversAllInOrderAtNoGreaterLossThanAnnounced(t *testing.T) {
	node := clienttest.Start(t, map[string]any{
		"PHONON.RECOVER": l{
			m{"group", "system", "from", "b-1", "lossless", 1, "silent", l{"a-1"}},
			m{"group", "a", "from", "b-2", "lossless", 1, "first", "system"},
			m{"group", "b", "from", "b-1", "first", "system"},
		},
		"PHONON.RECOVER system FROM b-1 LOSSLESS": clienttest.Status("OK"),
		"PHONON.RECOVER a FROM b-2 LOSSLESS":      clienttest.Status("OK"),
		"PHONON.RECOVER b FROM b-1":               clienttest.Error("ERR run the command again"),
	})
	code, stdout, stderr := run("--addr", node.Addr, "recover", "--yes")
	for _, text := range []string{
		"replica b-2. Nothing is lost", "Clients keep their locks", "replica b-1. Writes acknowledged may be lost",
		"stop them first", "recovered groups system, a, but not group b",
	} {
		if code != exitPartial || !strings.Contains(stdout+stderr, text) {
			t.Errorf("exit code %d; %q is missing in\n%s%s", code, text, stdout, stderr)
		}
	}
}
