package client

import (
	"strings"
	"testing"
)

func TestRestartObstaclesCountOtherUnreadyNodes(t *testing.T) {
	unready := func(nodes ...UnreadyNode) Status { return Status{UnreadyNodes: nodes} }
	older := func(trouble string) Status {
		return Status{Health: []GroupHealth{{Replicas: []ReplicaHealth{{Node: "a"}, {Node: "b", Trouble: trouble}}}}}
	}
	down, lags := UnreadyNode{Node: "b", Why: "does not answer", Down: true}, UnreadyNode{Node: "c", Why: "lags"}
	for name, tt := range map[string]struct {
		status  Status
		node    string
		maxDown int
		want    string
	}{
		"all are up":             {unready(), "a", 1, ""},
		"another is down":        {unready(down), "a", 1, "2 nodes would be down at once: b does not answer"},
		"two may be down":        {unready(down), "a", 2, ""},
		"a third would be down":  {unready(down, lags), "a", 2, "3 nodes would be down at once: b does not answer, c lags"},
		"it is down itself":      {unready(down, lags), "b", 1, ""},
		"it only lags":           {unready(down, lags), "c", 1, "2 nodes would be down at once: b does not answer"},
		"0.3.0, another is down": {older(down.Why), "a", 1, "2 nodes would be down at once: b does not answer"},
		"0.3.0, a disk is low":   {older("has a low disk"), "a", 1, ""},
	} {
		if got := strings.Join(tt.status.RestartObstacles(tt.node, tt.maxDown), "; "); got != tt.want {
			t.Errorf("%s: got %q, want %q", name, got, tt.want)
		}
	}
}
