package chaos

import (
	"testing"
	"time"
)

// fourNodes returns a cluster of two regions without faults.
func fourNodes() *health {
	h := newHealth([]string{"e1", "e2", "w1", "w2"})
	h.setGroups(map[string][]string{"east": {"e1", "e2", "w1"}, "west": {"w1", "w2", "e1"}})
	for _, n := range []string{"e1", "e2", "w1", "w2"} {
		h.setReady(n, true)
	}
	h.setQuiet(false)
	return h
}

func TestAvailabilityIsRequiredOnlyOnQuorumSide(t *testing.T) {
	for _, c := range []struct {
		name string
		harm func(h *health)
		want string // the node and group pairs that must be available
	}{
		{
			name: "no faults",
			harm: func(h *health) {},
			want: "e1east e1west e2east e2west w1east w1west w2east w2west ",
		},
		{
			name: "a voter of both groups is down",
			harm: func(h *health) { h.setReady("e1", false) },
			want: "e2east e2west w1east w1west w2east w2west ",
		},
		{
			name: "two voters of one group are down",
			harm: func(h *health) { h.setReady("e1", false); h.impair("e2", stopped) },
			want: "w1west w2west ",
		},
		{
			name: "a disk is slow",
			harm: func(h *health) { h.impair("e1", slow) },
			want: "e1east e1west e2east e2west w1east w1west w2east w2west ",
		},
		{
			name: "an interface is down",
			harm: func(h *health) { h.impair("w2", disconnected) },
			want: "e1east e1west e2east e2west w1east w1west ",
		},
		{
			name: "the regions are partitioned",
			harm: func(h *health) {
				h.drop([]direction{{"e1", "w1"}, {"e1", "w2"}, {"e2", "w1"}, {"e2", "w2"}}, 1)
			},
			want: "e1east e2east w1west w2west ",
		},
		{
			name: "one node receives nothing",
			harm: func(h *health) {
				h.drop([]direction{{"e1", "e2"}, {"w1", "e2"}, {"w2", "e2"}}, 1)
			},
			want: "e1east e1west w1east w1west w2east w2west ",
		},
		{
			name: "one node cannot send to a possible leader",
			harm: func(h *health) { h.drop([]direction{{"w2", "e1"}}, 1) },
			want: "e1east e1west e2east e2west w1east w1west w2east w2west ",
		},
		{
			name: "a possible leader is two relays away",
			harm: func(h *health) { h.drop([]direction{{"w2", "e1"}, {"w2", "e2"}, {"w1", "e1"}}, 1) },
			want: "e1east e2east e2west w1east w1west ",
		},
		{name: "availability is not measured", harm: func(h *health) { h.setQuiet(true) }, want: ""},
		{
			name: "a fault is over",
			harm: func(h *health) {
				h.impair("e1", full)
				h.drop([]direction{{"e1", "e2"}}, 1)
				h.drop([]direction{{"e1", "e2"}}, -1)
				h.recover("e1", full)
			},
			want: "e1east e1west e2east e2west w1east w1west w2east w2west ",
		},
	} {
		h := fourNodes()
		c.harm(h)
		got := ""
		for _, n := range []string{"e1", "e2", "w1", "w2"} {
			for _, g := range []string{"east", "west"} {
				if _, required := h.since(accessPath{n, g}); required {
					got += n + g + " "
				}
			}
		}
		if got != c.want {
			t.Errorf("%s: got %q, want %q", c.name, got, c.want)
		}
	}
}

func TestAvailabilityTimerResetsWhenNodeRecovers(t *testing.T) {
	h := fourNodes()
	first, _ := h.since(accessPath{"w2", "west"})
	h.impair("e1", stopped) // node w2 still reaches a quorum without e1
	if now, required := h.since(accessPath{"w2", "west"}); !required || now != first {
		t.Errorf("since() = %v, %v after another node stopped, want it unchanged", now, required)
	}
	h.impair("w2", stopped)
	h.recover("w2", stopped)
	if now, required := h.since(accessPath{"w2", "west"}); !required || !now.After(first) {
		t.Errorf("since() = %v, %v after the node recovered, want a time after %v", now, required, first)
	}
}

func TestOnlyNodesWithInjectedFaultMayHangOrExit(t *testing.T) {
	h := fourNodes()
	start := time.Now()
	h.impair("e1", stopped)
	if !h.silentSince("e1", time.Now()) || h.silentSince("e2", start) {
		t.Error("silentSince must be true for the stopped node and false for the others")
	}
	h.recover("e1", stopped)
	if !h.silentSince("e1", start) || h.silentSince("e1", time.Now()) {
		t.Error("silentSince must cover exactly the time that the node was stopped")
	}
	h.impair("e2", full)
	if h.silentSince("e2", start) {
		t.Error("silentSince = true for a node with a full disk, want false")
	}
	if len(h.allowedReasons("e2")) == 0 || len(h.allowedReasons("w1")) > 0 {
		t.Error("only the node with the full disk may have an allowed exit reason")
	}
	if h.readySince("w2", time.Time{}) || !h.readySince("w2", time.Now()) {
		t.Error("readySince must be true only for times after the node became ready")
	}
}
