package main

import (
	"testing"

	"phonond/client/clienttest"
)

func TestUpgradePrintsRollbackStatus(t *testing.T) {
	progress := func(back string, held bool, behind ...any) m {
		return m{"features", 3, "newest", 4, "back_to", back, "held", held, "behind", l(behind)}
	}
	for _, tt := range []struct {
		args  string
		reply any
		code  int
		want  string
	}{
		{"upgrade", progress("0.2.0", false, "use1-b"), exitOK, `Nodes can still be rolled back to release 0.2.0.
These nodes run an older release or are unreachable: use1-b.
When all nodes are upgraded, the upgrade is finalized automatically. "phononctl upgrade hold" keeps rollback possible.
`},
		{"upgrade hold", progress("0.2.0", true, "use1-b", "use1-c"), exitOK, `Nodes can still be rolled back to release 0.2.0.
These nodes run an older release or are unreachable: use1-b, use1-c.
The upgrade is on hold. When all nodes are upgraded, finalize it with "phononctl upgrade finish".
`},
		{"upgrade", progress("0.2.0", true), exitOK, "Nodes can still be rolled back to release 0.2.0.\nThe upgrade is on hold. Finalize it with \"phononctl upgrade finish\".\n"},
		{"upgrade finish", progress("", false), exitOK, "All features of the cluster's release are enabled. Rollback is no longer possible.\n"},
		{"upgrade -o json", progress("0.2.0", true), exitOK, "{\n  \"back_to\": \"0.2.0\",\n  \"held\": true,\n  \"behind\": []\n}\n"},
		{"upgrade hold", clienttest.Error("ERR it is too late to go back to release 0.2.0"), exitFailed, "too late to go back to release 0.2.0"},
		{"upgrade hold", clienttest.Error("ERR unknown command 'PHONON.UPGRADE', with args beginning with: 'HOLD'"), exitFailed, "use --addr to select one that runs the new release"},
		{"upgrade stop", nil, exitUsage, "usage: phononctl upgrade"},
	} {
		replies := map[string]any{}
		for _, verb := range []string{"STATUS", "HOLD", "FINISH"} {
			replies["PHONON.UPGRADE "+verb] = tt.reply
		}
		expectRun(t, clienttest.Start(t, replies).Addr, tt.args, tt.code, tt.want)
	}
}
