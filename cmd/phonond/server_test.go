package main

import (
	"fmt"
	"os"
	"strings"
	"syscall"
	"testing"

	"phonond/cluster/launch"
	"phonond/fsm"
	"phonond/fsm/oplog"
)

func TestOnlyPermanentErrorsPreventRestart(t *testing.T) {
	for err, want := range map[error]int{
		launch.ErrLeft: 78, launch.ErrReplaced: 78, launch.ErrStaleDirectory: 78, fsm.ErrDiverged: 78,
		launch.ErrHeld: 78, launch.ErrTwin: 78, oplog.ErrEntry: 1, syscall.EIO: 1, syscall.ENOSPC: 1, syscall.EADDRNOTAVAIL: 1,
	} {
		if got := exitCode(fmt.Errorf("group east: %w", err)); got != want {
			t.Errorf("%v: exit code %d, want %d", err, got, want)
		}
	}
	unit, err := os.ReadFile("../../scripts/phonond.service")
	if want := fmt.Sprintf("\nRestartPreventExitStatus=%d\n", exitPermanent); !strings.Contains(string(unit), want) {
		t.Errorf("the unit lacks %q (%v)", want, err)
	}
}

func TestInvalidSettingPreventsRestartButMissingFileDoesNot(t *testing.T) {
	t.Chdir(t.TempDir())
	for flags, want := range map[string]int{
		"--log-level=wrong":                                       78,
		"--region=wrong":                                          78,
		"--config=wrong":                                          1,
		"--resp-password-file=wrong":                              1,
		"--resp-tls-cert=wrong --resp-tls-key=wrong":              1,
		"--gossip-keys-file=wrong --gossip-listen=192.0.2.1:7946": 1, // also reported as a lack of keys
	} {
		var out strings.Builder
		args := strings.Fields("server --data-dir=data --regions=east=127.0.0.1:7379 " + flags)
		if got := run(t.Context(), args, []string{"PHONOND_REGION=east"}, &out, &out); got != want ||
			!strings.Contains(out.String(), "wrong") {
			t.Errorf("%s: exit code %d, want %d:\n%s", flags, got, want, &out)
		}
	}
}
