package admin

import (
	"strings"
	"testing"
)

func TestRestartObstaclesCountOtherUnreadyNodes(t *testing.T) {
	unready := func(nodes ...UnreadyNode) Status { return Status{UnreadyNodes: nodes} }
	down, lags := UnreadyNode{Node: "b", Why: "does not answer", Down: true}, UnreadyNode{Node: "c", Why: "lags"}
	for name, tt := range map[string]struct {
		status  Status
		node    string
		maxDown int
		want    string
	}{
		"all are up": {
			status:  unready(),
			node:    "a",
			maxDown: 1,
		},
		"another is down": {
			status:  unready(down),
			node:    "a",
			maxDown: 1,
			want:    "2 nodes would be down at once: b does not answer",
		},
		"two may be down": {
			status:  unready(down),
			node:    "a",
			maxDown: 2,
		},
		"a third would be down": {
			status:  unready(down, lags),
			node:    "a",
			maxDown: 2,
			want:    "3 nodes would be down at once: b does not answer, c lags",
		},
		"it is down itself": {
			status:  unready(down, lags),
			node:    "b",
			maxDown: 1,
		},
		"it only lags": {
			status:  unready(down, lags),
			node:    "c",
			maxDown: 1,
			want:    "2 nodes would be down at once: b does not answer",
		},
	} {
		if got := strings.Join(tt.status.RestartObstacles(tt.node, tt.maxDown), "; "); got != tt.want {
			t.Errorf("%s: got %q, want %q", name, got, tt.want)
		}
	}
}
