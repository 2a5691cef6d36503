package main

import (
	"slices"
	"strings"
	"testing"

	"phonond/client/clienttest"
)

func TestClockCommandShowsSkewAndConfirmsBeforeSettingTime(t *testing.T) {
	wrong := l{
		m{"group", "a", "moved_ms", -3600000, "expiring_keys", 7},
		m{"group", "system", "moved_ms", 2000, "expiring_keys", 0},
	}
	node := clienttest.Start(t, map[string]any{
		"PHONON.CLOCK": m{"agreed", false, "time", "2025-12-20T03:02:41Z",
			"nodes", l{
				m{"node", "a-1", "known", true, "ahead_ms", 0, "error_ms", 1, "wrong", false},
				m{"node", "a-2", "known", true, "ahead_ms", -1500, "error_ms", 1, "wrong", true},
				m{"node", "a-3", "known", false},
			},
			"groups", l{m{"group", "a", "leader", "a-1", "ahead_ms", 3600000, "wrong", true}}},
		"PHONON.CLOCK SET DRYRUN": wrong, "PHONON.CLOCK SET": wrong,
	})
	changed := func() bool { return slices.Contains(node.Received(), "PHONON.CLOCK SET") }
	for _, tt := range []struct {
		args     string
		code     int
		wantText []string
		does     bool
	}{
		{
			code: exitOK,
			wantText: []string{
				"node a-1  0s       1ms    -", "node a-2  -1.5s    1ms    yes", "node a-3  unknown", "group a   1h0m0s",
				"No majority of the clocks agrees",
			},
		},
		{
			args: "set --dry-run",
			code: exitOK,
			wantText: []string{
				"Group a: the time is set back by 1h0m0s.", "7 of its keys expire. Relative TTLs are unchanged",
				"they expire 1h0m0s later",
				"Group system: the time is set ahead by 2s.",
			},
		},
		// standard input is empty, so the confirmation prompt fails
		{args: "set", code: exitUsage, wantText: []string{"set back by 1h0m0s", "--yes skips the prompt"}},
		{args: "set --yes", code: exitOK, wantText: []string{"The wall time is correct in all groups."}, does: true},
	} {
		code, stdout, stderr := run(append([]string{"--addr", node.Addr, "clock"}, strings.Fields(tt.args)...)...)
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
