package main

import (
	"os"
	"testing"

	"phonond/client/clienttest"
	"phonond/fsm"
)

// startBackupNode starts a fake node with an empty group east. Its reply to PHONON.BACKUP BEGIN has further fields.
func startBackupNode(t *testing.T, fields ...any) (backup string) {
	node := clienttest.Start(t, map[string]any{
		"PHONON.STATUS":       m{"cluster", "prod", "cluster_id", "one", "version", "0.7.0"},
		"PHONON.BACKUP BEGIN": append(m{"groups", l{m{"group", "east", "reader", "r", "token", 7}}}, fields...),
		"PHONON.BACKUP":       nil,
		"PHONON.PLACE":        m{},
		"ACL LIST":            l{},
		"FUNCTION DUMP":       string(fsm.DumpLibraries(nil)),
	})
	return "--addr " + node.Addr + " backup "
}

func TestPartialBackupKeepsCompleteFileAndHasItsOwnExitCode(t *testing.T) {
	t.Chdir(t.TempDir())
	expect(t, "", startBackupNode(t)+"file", exitOK)
	complete, err := os.ReadFile("file")
	mustSucceed(t, err)

	west := l{m{"group", "west", "keys", l{"all keys"}}}
	degraded := startBackupNode(t, "missing", west, "token", 9)
	expect(t, "", degraded+"file", exitFailed, "add --partial, and name a new file")
	expect(t, "", degraded+"--partial file", exitFailed, "file is kept, because it has group west")
	if now, err := os.ReadFile("file"); err != nil || string(now) != string(complete) {
		t.Errorf("the complete backup has changed: %v", err)
	}
	for _, args := range []string{"--partial other", "--partial other", "--partial -", "verify other", "verify other -o json"} {
		expect(t, "", degraded+args, exitPartial, "the backup is partial: it lacks group west")
	}

	expect(t, "", startBackupNode(t, "missing", west, "token", 0)+"--partial third", exitFailed, "fencing tokens")
}
