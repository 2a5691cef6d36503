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
		"PHONON.PLACE DEFAULT spread DRYRUN":       clienttest.Error("ERR keys are already being moved"),
		"PHONON.PLACE LIST": l{
			"rules", l{l{"prefix", "eu:", "region", "eu-west-1"}, l{"prefix", "", "region", "us-east-1"}},
			"moved_percent", 42, "paused", 1,
		},
		"PHONON.PLACE CANCEL":        l{"the keys go back"},
		"PHONON.PLACE CANCEL DRYRUN": l{"the keys go back"},
		"PHONON.PLACE RATE 10485760": clienttest.Status("OK"),
		"PHONON.PLACE RATE 0":        clienttest.Status("OK"),
		"PHONON.PLACE RATE 10":       clienttest.Error("ERR invalid rate"),
		"PHONON.PLACE PAUSE":         clienttest.Status("OK"),
	}).Addr
	for _, tt := range []struct {
		args string
		code int
		want string // text expected on standard output, or in the error
	}{
		{
			"place eu: eu-west-1",
			exitOK,
			"commands can use keys of one region only\n" +
				"Migrating keys that start with \"eu:\". \"phononctl place --list\" shows the progress.\n",
		},
		{"place eu: default --dry-run", exitOK, "Nothing was changed.\n"},
		{"place --default spread", exitFailed, "keys are already being moved"},
		{
			"place --list",
			exitOK,
			"PREFIX  REGION\neu:     eu-west-1\n-       us-east-1\n42 % have moved; paused until phononctl place --resume\n",
		},
		{
			"place --pause",
			exitOK,
			"Migration is paused until you run \"phononctl place --resume\". Until then, " +
				"commands that combine moved and unmoved keys fail.\n",
		},
		{
			"place --cancel",
			exitOK,
			"the keys go back\nThe migration is cancelled, and its keys are moving back. " +
				"\"phononctl place --list\" shows the progress.\n",
		},
		{"place --cancel --dry-run", exitOK, "the keys go back\nNothing was changed.\n"},
		{"place --rate 10MB/s", exitOK, "Migrations are limited to 10.0 MiB/s.\n"},
		{"place --rate unlimited", exitOK, "Migrations are not limited.\n"},
		{"place --rate fast", exitUsage, "neither a size per second"},
		{"place eu: eu-west-1 --rate 10", exitFailed, "invalid rate"},
		{"place eu: default --rate 10 --dry-run", exitOK, "Nothing was changed.\n"},
		{"place --default spread --rate 10", exitFailed, "keys are already being moved"},
		{"place --list --rate 10mb", exitUsage, "usage: phononctl place PREFIX"},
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
		"progress unknown: no reply from group us-east-1":  {"moved_percent", 0, "unreachable", l{"us-east-1"}},
		"the migration is cancelled; 42 % have moved back": {"moved_percent", 42, "cancelled", 1},
		"42 % have moved; 100.0 MiB left at 1.0 MiB/s, about 1m40s\nmigrations are limited to 2.0 MiB/s": {
			"moved_percent", 42, "bytes_left", 100 << 20, "bytes_per_second", 1 << 20, "seconds_left", 100,
			"rate_limit", 2 << 20,
		},
	} {
		node := clienttest.Start(t, map[string]any{
			"PHONON.PLACE LIST": append(l{"rules", l{l{"prefix", "", "region", "us-east-1"}}}, fields...),
		}).Addr
		expectRun(t, node, "place --list", exitOK, "PREFIX  REGION\n-       us-east-1\n"+want+"\n")
	}
}
