package main

import (
	"testing"

	"phonond/client/clienttest"
)

func TestPlaceCommandOutputAndUsageErrors(t *testing.T) {
	node := clienttest.Start(t, map[string]any{
		"PHONON.PLACE PREFIX eu: eu-west-1 DRYRUN": l{"commands can use keys of one region only"},
		"PHONON.PLACE PREFIX eu: eu-west-1":        l{"commands can use keys of one region only"},
		"PHONON.PLACE PREFIX eu: default DRYRUN":   l{},
		"PHONON.PLACE DEFAULT spread DRYRUN":       clienttest.Error("ERR keys are being moved already"),
		"PHONON.PLACE LIST":                        l{"rules", l{l{"prefix", "eu:", "region", "eu-west-1"}, l{"prefix", "", "region", "us-east-1"}}, "moved_percent", 42, "paused", 1},
		"PHONON.PLACE CANCEL":                      l{"the keys go back"},
		"PHONON.PLACE CANCEL DRYRUN":               l{"the keys go back"},
		"PHONON.PLACE PAUSE":                       clienttest.Status("OK"),
	}).Addr
	for _, tt := range []struct {
		args string
		code int
		want string // on standard output, or in the error
	}{
		{"place eu: eu-west-1", exitOK, "commands can use keys of one region only\nThe keys that begin with \"eu:\" move. \"phononctl place --list\" says how far they are.\n"},
		{"place eu: default --dry-run", exitOK, "Nothing was changed.\n"},
		{"place --default spread", exitFailed, "keys are being moved already"},
		{"place --list", exitOK, "PREFIX  REGION\neu:     eu-west-1\n-       us-east-1\n42 % have moved; phononctl place --resume goes on\n"},
		{"place --pause", exitOK, "No key moves until you type \"phononctl place --resume\". Until then, commands that need moved keys together with others fail.\n"},
		{"place --cancel", exitOK, "the keys go back\nThe move is cancelled. \"phononctl place --list\" says how far the keys are on their way back.\n"},
		{"place --cancel --dry-run", exitOK, "the keys go back\nNothing was changed.\n"},
		{"place --cancel eu: eu-west-1", exitUsage, "usage: phononctl place PREFIX"},
		{"place --pause --resume", exitUsage, "usage: phononctl place PREFIX"},
		{"place --list eu: eu-west-1", exitUsage, "usage: phononctl place PREFIX"},
		{"place --list --dry-run", exitUsage, "usage: phononctl place PREFIX"},
		{"place eu:", exitUsage, "usage: phononctl place PREFIX"},
		{"place", exitUsage, "usage: phononctl place PREFIX"},
	} {
		expectRun(t, node, tt.args, tt.code, tt.want)
	}
}

func TestPlaceListShowsMigrationProgress(t *testing.T) {
	for want, fields := range map[string]l{
		"progress unknown: no answer from group us-east-1": {"moved_percent", 0, "unreachable", l{"us-east-1"}},
		"the move is cancelled; 42 % have moved back":      {"moved_percent", 42, "cancelled", 1},
	} {
		node := clienttest.Start(t, map[string]any{"PHONON.PLACE LIST": append(l{"rules", l{l{"prefix", "", "region", "us-east-1"}}}, fields...)}).Addr
		expectRun(t, node, "place --list", exitOK, "PREFIX  REGION\n-       us-east-1\n"+want+"\n")
	}
}
