package e2e

import (
	"testing"
	"time"

	"phonond/scripts/harness/proctest"
)

// TestManySessions is a short version of "make sessions".
func TestManySessions(t *testing.T) {
	l := proctest.Leases{Sessions: 500, Conns: 16, TTL: 12 * time.Second, Keep: 10 * time.Second, Locks: true}
	r, err := l.Run(within(t, patience), startRegions(t, []proctest.Region{{Name: "east", Nodes: 3}}))
	must(t, err)
	if r.KeepAlives < 2*l.Sessions {
		t.Errorf("%d keep-alives", r.KeepAlives)
	}
	if r.Entries > 50 { // entries of elections and clocks
		t.Errorf("%d log entries for %d keep-alives", r.Entries, r.KeepAlives)
	}
}
