package admin

import (
	"strings"
	"testing"

	"phonond/cluster/internal/mirrortoredis"
	"phonond/fsm/system"
)

func TestStatusWarnsOfMirrorWithSeveralMasters(t *testing.T) {
	state := &system.State{
		Regions: []system.Region{{Name: "east"}},
		Nodes:   []system.Node{{ID: "a", Region: "east"}, {ID: "b", Region: "east"}},
	}
	writes := func(target, server string, others ...string) mirrorReply {
		return mirrorReply{Mirror: true, Copies: []mirrortoredis.Status{{
			Role: mirrortoredis.Writer, State: mirrortoredis.OK, Target: target, Server: server, OtherMasters: others,
		}}}
	}
	for name, tt := range map[string]struct {
		a, b mirrorReply
		want string
	}{
		"one master":                {a: writes("x", "1"), b: writes("x", "1")},
		"one master with two names": {a: writes("x", "1"), b: writes("y", "1")},
		"an unknown run id":         {a: writes("x", ""), b: writes("x", "1")},
		"an idle master":            {a: writes("x", "1"), b: writes("x", "1", "y"), want: "not to the master y"},
		"two masters with one name": {a: writes("x", "1"), b: writes("x", "2"), want: "split between two masters"},
	} {
		got := strings.Join(masterWarnings(state, map[string]mirrorReply{"a": tt.a, "b": tt.b}), "\n")
		if !strings.Contains(got, tt.want) || (got == "") != (tt.want == "") {
			t.Errorf("%s: warnings = %q, want %q", name, got, tt.want)
		}
	}
}
