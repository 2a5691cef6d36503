package sentinel

import (
	"maps"
	"slices"
	"testing"
	"time"

	"phonond/fsm/system"
)

// reach is the results of probes, by sentinel and then by probed node.
type reach = map[string]map[string]bool

// substitutionAt feeds results to the substitution of e1, in a cluster with an east, a west and the witness region north.
type substitutionAt struct {
	substitution
	now time.Time
}

func (s *substitutionAt) run(d time.Duration, all reach) string {
	state := &system.State{Witnesses: []string{"north"}, Nodes: []system.Node{
		{ID: "n1", Region: "north"},
		{ID: "w1", Region: "west"},
		{ID: "w2", Region: "west"},
		{ID: "e1", Region: "east"},
		{ID: "e2", Region: "east"},
		{ID: "e3", Region: "east"},
	}}
	for end := s.now.Add(d); s.now.Before(end); s.now = s.now.Add(pollHold) {
		for _, from := range slices.Sorted(maps.Keys(all)) {
			s.update(state, "e1", from, all[from], s.now)
		}
	}
	return s.current()
}

func newSubstitutionAt() *substitutionAt {
	return &substitutionAt{substitution{results: map[string]results{}}, time.Now()}
}

func TestChoiceOfSubstitute(t *testing.T) {
	for _, c := range []struct {
		what, want string
		all        reach
	}{
		{"nobody has probed", "", reach{"e1": {"e2": true}}},
		{"one peer connects", "", reach{"e2": {"e1": true}, "w1": {"e1": false, "e2": true}, "w2": {"e1": false, "e2": true}}},
		{"no port is reachable", "", reach{"e2": {"e1": false, "w1": false}, "w1": {"e1": false, "e2": false}}},
		{"ports are closed to other regions", "", reach{"w1": {"e1": false, "w2": true}, "w2": {"e1": false, "w1": true}}},
		{"the same region comes first", "e3", reach{"e2": {"e1": false, "n1": true, "w1": true, "e3": true}}},
		{"a witness comes last", "w1", reach{"e2": {"e1": false, "n1": true, "w1": true}}},
		{"a witness is better than nothing", "n1", reach{"w1": {"e1": false, "n1": true}}},
		{"the node's own probes count", "e2", reach{"e1": {"e2": true}, "e2": {"e1": false}}},
	} {
		if got := newSubstitutionAt().run(time.Minute, c.all); got != c.want {
			t.Errorf("%s: substitute = %q, want %q", c.what, got, c.want)
		}
	}
}

func TestSubstituteChangesRarely(t *testing.T) {
	s := newSubstitutionAt()
	for _, step := range []struct {
		what         string
		lasts        time.Duration
		self, e2, e3 bool
		want         string
	}{
		{what: "a short fault", lasts: 2 * time.Second, e2: true, e3: true},
		{what: "it ends", lasts: time.Second, self: true, e2: true, e3: true},
		{what: "a long fault", lasts: 4 * time.Second, e3: true, want: "e3"},
		{what: "an equal node appears", lasts: time.Minute, e2: true, e3: true, want: "e3"},
		{what: "the port works briefly", lasts: 9 * time.Second, self: true, e2: true, e3: true, want: "e3"},
		{what: "it fails again, and so does the substitute's", lasts: time.Second, e2: true, want: "e2"},
		{what: "it works", lasts: 11 * time.Second, self: true, e2: true, e3: true},
	} {
		if got := s.run(step.lasts, reach{"w1": {"e1": step.self, "e2": step.e2, "e3": step.e3}}); got != step.want {
			t.Errorf("%s: substitute = %q, want %q", step.what, got, step.want)
		}
	}
}

func TestOnlyMeaningfulAddressesAreProbed(t *testing.T) {
	for _, c := range []struct {
		resp, cluster   string
		protected, want bool
	}{
		{resp: "a:6379", cluster: "a:7379", want: true},
		{resp: "a:6379", cluster: "a:7379", protected: true, want: false},
		{resp: "127.0.0.1:6379", cluster: "127.0.0.1:7379", protected: true, want: true},
		{resp: "localhost:6380", cluster: "a:7379", want: false},
		{resp: "[::1]:6379", cluster: "a:7379", want: false},
	} {
		if got := worthProbing(system.Node{RESPAddr: c.resp, ClusterAddr: c.cluster}, c.protected); got != c.want {
			t.Errorf("%+v: got %v", c, got)
		}
	}
}
