package rebalance

import (
	"slices"
	"testing"
	"time"

	"phonond/cluster/status"
)

func TestRecheckDeadFindsVoterThatTheProbeMissed(t *testing.T) {
	const since = 10
	for _, tt := range []struct {
		name         string
		peer         status.Peer
		returned, up bool
	}{
		{name: "never responded", peer: status.Peer{Contact: -1}},
		{name: "silent in an idle group", peer: status.Peer{Contact: time.Minute, Last: since}},
		{name: "full disk", peer: status.Peer{Last: since, Space: status.Space{Level: status.SpaceFull}}},
		{name: "lags", peer: status.Peer{Last: since - 1}, returned: true},
		{name: "responded only before the probe", peer: status.Peer{Contact: 2 * time.Second, Last: since}, returned: true},
		{name: "caught up during the probe", peer: status.Peer{Last: since}, returned: true, up: true},
	} {
		members := []status.Member{{Name: "a#1", Voter: true}, {Name: "b", Voter: true}, {Name: "c"}}
		tt.peer.Replica = "a#1"
		got := recheckDead(members, []string{"a", "c"}, []status.Peer{tt.peer}, since, time.Second)
		if all := slices.Concat(got.Down, got.Returned); !slices.Equal(all, []string{"a#1"}) {
			t.Errorf("%s: the dead voters are %v, want only a#1", tt.name, all)
		}
		if returned := len(got.Returned) > 0; returned != tt.returned || members[0].Up != tt.up {
			t.Errorf("%s: returned, up = %t, %t; want %t, %t", tt.name, returned, members[0].Up, tt.returned, tt.up)
		}
	}
}
