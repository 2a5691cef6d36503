package system

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"reflect"
	"strings"
	"testing"

	"phonond/fsm"
	"phonond/fsm/internal/oldlevel"
	"phonond/fsm/oplog"
	"phonond/redisproto/command"
	"phonond/redisproto/feature"
	"phonond/redisproto/resp"
)

// sample returns a state with one element of each kind.
func sample() *State {
	return &State{
		Features: feature.Highest, Name: "prod", ID: strings.Repeat("ab", 16), Epoch: 3, Goal: "region",
		Regions: []Region{{Name: "east", Epoch: 1}, {Name: "west", Epoch: 2}}, Witnesses: []string{"north"},
		Nodes: []Node{
			{ID: "e1", Region: "east", Identity: "s1", Incarnation: 1, ClusterAddr: "127.0.0.1:1"},
			{ID: "w1", Region: "west", Identity: "s2"}, {ID: "n1", Region: "north"},
		},
		Slots: []Slots{{0, 8191, "east"}, {8192, 16383, "west"}}, Rules: []Rule{{"eu:", "west"}},
		Groups: []Group{
			{Name: "system", Home: "east", Voters: []string{"e1", "w1", "n1"}, Leaders: []string{"e1", "w1"}},
			{Name: "east", Home: "east", Voters: []string{"e1"}, Learners: []string{"w1"}, Leaders: []string{"e1"}},
		},
		Settings: map[string]string{"notify-keyspace-events": "AKE", "other": ""},
	}
}

func TestStateEncodingRoundTrip(t *testing.T) {
	text := sample().Encode()
	s, err := Decode(text)
	if err != nil || s.Encode() != text {
		t.Fatalf("round trip (error %v): %s decoded as %+v", err, text, s)
	}
}

// The golden file sets every field of the state.
func TestDecodeReadsGoldenState(t *testing.T) {
	text, err := os.ReadFile("testdata/state.json")
	if err != nil {
		t.Fatal(err)
	}
	if s, err := Decode(string(text)); err != nil || s.Encode()+"\n" != string(text) {
		t.Errorf("round trip (error %v): %s decoded as %+v", err, text, s)
	}
}

func TestDecodeReadsGoldenStateWithMigrationRollback(t *testing.T) {
	text, err := os.ReadFile("testdata/rollback.json")
	if err != nil {
		t.Fatal(err)
	}
	s, err := Decode(string(text))
	if err != nil || s.Encode()+"\n" != string(text) || s.Migration.RollbackStep() != RollbackReturn {
		t.Fatalf("round trip (error %v): %s decoded as %+v", err, text, s)
	}
	s.Features = oldlevel.Chunks
	if _, err := Decode(s.Encode()); err == nil {
		t.Error("Decode accepted a rollback at feature level 4")
	}
}

func TestDecodeRejectsInconsistentState(t *testing.T) {
	for what, spoil := range map[string]func(*State){
		"a newer level":            func(s *State) { s.Features = feature.Highest + 1 },
		"no level":                 func(s *State) { s.Features = 0 },
		"a negative level":         func(s *State) { s.Features = -1 },
		"a short id":               func(s *State) { s.ID = "abcd" },
		"a non-hex id":             func(s *State) { s.ID = strings.Repeat("xy", 16) },
		"epoch too high":           func(s *State) { s.Epoch = 1 << 63 },
		"region epoch zero":        func(s *State) { s.Regions[0].Epoch = 0 },
		"region epoch too high":    func(s *State) { s.Regions[0].Epoch = 1 << 16 },
		"no goal":                  func(s *State) { s.Goal = "" },
		"a region twice":           func(s *State) { s.Regions[1] = s.Regions[0] },
		"a region and witness":     func(s *State) { s.Witnesses[0] = "east" },
		"a region without a name":  func(s *State) { s.Witnesses[0] = "" },
		"a node twice":             func(s *State) { s.Nodes[1].ID = "e1" },
		"node in unknown region":   func(s *State) { s.Nodes[1].Region = "south" },
		"a group twice":            func(s *State) { s.Groups[1].Name = "system" },
		"group home in a witness":  func(s *State) { s.Groups[1].Home = "north" },
		"a group without voters":   func(s *State) { s.Groups[1].Voters = nil },
		"unknown voter":            func(s *State) { s.Groups[0].Voters[2] = "x1" },
		"voter is also a learner":  func(s *State) { s.Groups[1].Learners[0] = "e1" },
		"leader is not a voter":    func(s *State) { s.Groups[1].Leaders[0] = "w1" },
		"no slots":                 func(s *State) { s.Slots = nil },
		"slots start at 1":         func(s *State) { s.Slots[0].First = 1 },
		"slots with a gap":         func(s *State) { s.Slots[1].First++ },
		"overlapping slots":        func(s *State) { s.Slots[0].Last++ },
		"slots without the last":   func(s *State) { s.Slots[1].Last-- },
		"slots beyond the last":    func(s *State) { s.Slots[1].Last++ },
		"reversed slot range":      func(s *State) { s.Slots[1].Last = 0 },
		"slots of a witness":       func(s *State) { s.Slots[1].Region = "north" },
		"a rule for no region":     func(s *State) { s.Rules[0].Region = "" },
		"a setting without name":   func(s *State) { s.Settings[""] = "x" },
		"a setting of a long name": func(s *State) { s.Settings[strings.Repeat("x", maxSettingName+1)] = "x" },
		"a setting too long":       func(s *State) { s.Settings["x"] = strings.Repeat("x", maxSettingValue+1) },
		"rule for unknown region":  func(s *State) { s.Rules[0].Region = "south" },
	} {
		s := sample()
		spoil(s)
		if got, err := Decode(s.Encode()); !errors.Is(err, ErrState) || got != nil {
			t.Errorf("%s: error %v, want ErrState", what, err)
		}
	}
	for _, text := range []string{"", "null", "[]", "{", `{"features":1e99}`, sample().Encode() + "x", strings.Repeat("[", 100000),
		strings.Replace(sample().Encode(), "16383", "65536", 1), strings.Replace(sample().Encode(), `"epoch":3`, `"epoch":-3`, 1)} {
		if _, err := Decode(text); !errors.Is(err, ErrState) {
			t.Errorf("Decode(%.40q): error %v, want ErrState", text, err)
		}
	}
}

// group is a state machine with the system group's commands.
type group struct {
	t *testing.T
	m fsm.Machine
	n uint64
}

func newGroup(t *testing.T) *group {
	g := &group{t: t}
	g.m = fsm.New(g.config())
	g.apply(oplog.Request{Kind: oplog.RegisterProposer, ProposerID: 1, Node: "n"})
	return g
}

var table = Commands()

func (g *group) config() fsm.Config {
	return fsm.Config{
		Group:   "system",
		Table:   table,
		OnPanic: func(name string, panicked any) { g.t.Errorf("%s panicked: %v", name, panicked) },
	}
}

func (g *group) apply(r oplog.Request) fsm.Outcome {
	g.t.Helper()
	out, err := g.m.Apply(g.m.Index()+1, 1, &oplog.Entry{Epoch: 1, Term: 1, Requests: []oplog.Request{r}})
	if err != nil {
		g.t.Fatal(err)
	}
	return out[0]
}

// do applies a command, and fails the test if an error reply contains a line break.
func (g *group) do(args ...string) resp.Value {
	g.t.Helper()
	g.n++
	c := command.Call{}
	for _, a := range args {
		c.Args = append(c.Args, []byte(a))
	}
	v := g.apply(oplog.Request{Kind: oplog.Run, ProposerID: 1, Seq: g.n, Acked: g.n, Calls: []command.Call{c}}).Replies[0]
	if v.IsError() && strings.ContainsAny(v.Str, "\r\n") {
		g.t.Fatalf("%q: error reply %q contains a line break", args, v.Str)
	}
	return v
}

func (g *group) state() *State {
	g.t.Helper()
	s, err := Decode(g.do("SYS.STATE").Str)
	if err != nil {
		g.t.Fatal(err)
	}
	return s
}

func TestSysInitKeepsExistingState(t *testing.T) {
	g := newGroup(t)
	if v := g.do("SYS.STATE"); v.Kind != resp.Nil {
		t.Fatalf("SYS.STATE before SYS.INIT = %v, want nil", v)
	}
	if v := g.do("SYS.NODE", `{"id":"e1"}`); !v.IsError() {
		t.Fatalf("SYS.NODE before SYS.INIT = %v, want an error", v)
	}
	first, other := sample(), sample()
	other.ID = strings.Repeat("cd", 16)
	later := sample()
	later.Epoch = 9
	for _, step := range []struct {
		s  *State
		ok bool
	}{{first, true}, {first, true}, {later, true}, {other, false}} {
		if v := g.do("SYS.INIT", step.s.Encode()); v.IsError() == step.ok {
			t.Fatalf("SYS.INIT %s: unexpected reply %v", step.s.Encode(), v)
		}
		if got := g.state(); got.Encode() != first.Encode() {
			t.Fatalf("state = %s, want the first one", got.Encode())
		}
	}
}

func TestNodeMetadataUpdateRejectsStaleOrUnknownNode(t *testing.T) {
	for what, c := range map[string]struct {
		description string
		want        string // expected prefix of the reply
	}{
		"an address":     {`{"id":"e1","region":"east","seat":"s1","incarnation":2,"resp_addr":"a:1"}`, "OK"},
		"nothing new":    {`{"id":"w1","region":"west","seat":"s2"}`, "OK"},
		"an older start": {`{"id":"e1","region":"east","seat":"s1"}`, "ERR this update is stale"},
		"another directory": {
			`{"id":"e1","region":"east","seat":"s9","incarnation":5}`,
			"ERR the node ID e1 is taken by a member in region east",
		},
		"another region": {
			`{"id":"e1","region":"west","seat":"s1","incarnation":5}`,
			"ERR the node ID e1 is taken by a member in region east",
		},
		"a non-member":       {`{"id":"x\r\ny"}`, `ERR node "x\r\ny" is not a member`},
		"no node":            {`[1]`, "ERR invalid node description"},
		"a negative number":  {`{"id":"e1","incarnation":-1}`, "ERR invalid node description"},
		"a number too large": {`{"id":"e1","incarnation":18446744073709551616}`, "ERR invalid node description"},
	} {
		g := newGroup(t)
		g.do("SYS.INIT", sample().Encode())
		if v := g.do("SYS.NODE", c.description); !strings.HasPrefix(v.Str, c.want) {
			t.Errorf("%s: unexpected reply %q to SYS.NODE", what, v.Str)
		}
		wantEpoch := uint64(3)
		if what == "an address" {
			wantEpoch = 4
		}
		if got := g.state().Epoch; got != wantEpoch {
			t.Errorf("%s: unexpected epoch %d", what, got)
		}
	}
}

func TestSysSettingStoresValuesWithinLimits(t *testing.T) {
	g := newGroup(t)
	if v := g.do("SYS.SETTING", "a", "1"); !v.IsError() {
		t.Fatalf("SYS.SETTING before SYS.INIT = %v, want an error", v)
	}
	first := sample()
	first.Settings = nil
	g.do("SYS.INIT", first.Encode())
	for _, step := range []struct {
		name, value string
		epoch       int64
	}{{"a", "1", 4}, {"a", "1", 4}, {"a", "2", 5}, {"b", "", 6}, {"b", "", 6}, {"c\r\n", strings.Repeat("x", maxSettingValue), 7}} {
		if v := g.do("SYS.SETTING", step.name, step.value); v.Int != step.epoch {
			t.Errorf("%s=%.9s: reply %v, want epoch %d", step.name, step.value, v, step.epoch)
		}
		if s := g.state(); s.Settings[step.name] != step.value || s.Epoch != uint64(step.epoch) {
			t.Errorf("%s=%.9s: wrong setting or epoch in state %+v", step.name, step.value, s)
		}
	}
	before := g.state().Encode()
	for name, value := range map[string]string{
		"": "x", strings.Repeat("x", maxSettingName+1): "x", "long": strings.Repeat("x", maxSettingValue+1), "\xff": "x", "bytes": "\xff",
	} {
		if v := g.do("SYS.SETTING", name, value); !v.IsError() {
			t.Errorf("%.9q=%.9q: reply %v, want an error", name, value, v)
		}
	}
	if after := g.state().Encode(); after != before {
		t.Errorf("rejected settings changed the state from\n%s\nto\n%s", before, after)
	}
	for i := range 2 * maxSettings {
		v := g.do("SYS.SETTING", fmt.Sprint(i), "x")
		if room := i+3 < maxSettings; v.IsError() == room {
			t.Fatalf("setting %d: reply %v, want an error only beyond maxSettings", i+3, v)
		}
	}
}

// Library code must survive encoding byte for byte, and duplicate function names must be rejected.
func TestFunctionLibrariesAreValidatedAndPreserved(t *testing.T) {
	one := Library{
		Name:      "one",
		Code:      []byte("<\xff\x00>"),
		Functions: []Function{{Name: "f", Description: []byte("\xfe")}, {Name: "g", Flags: []string{"no-writes"}}},
	}
	for _, tt := range []struct {
		libraries []Library
		level     int
		ok        bool
	}{
		{[]Library{one}, oldlevel.Members, true},
		{[]Library{one}, oldlevel.Spread, false},
		{[]Library{one, one}, oldlevel.Members, false},
		{[]Library{one, {Name: "two", Functions: []Function{{Name: "h"}}}}, oldlevel.Members, true},
		{[]Library{one, {Name: "two", Functions: []Function{{Name: "F"}}}}, oldlevel.Members, false},
		{[]Library{{Name: ""}}, oldlevel.Members, false},
		{[]Library{{Name: "big", Code: make([]byte, MaxLibraries-1000)}}, oldlevel.Members, true},
		{[]Library{{Name: "big", Code: make([]byte, MaxLibraries)}}, oldlevel.Members, false},
	} {
		s := sample()
		s.Libraries, s.Features = tt.libraries, tt.level
		got, err := Decode(s.Encode())
		if (err == nil) != tt.ok {
			t.Errorf("%.200v at level %d: unexpected result of Decode: error %v", tt.libraries, tt.level, err)
		} else if err == nil && !reflect.DeepEqual(got.Libraries, tt.libraries) {
			t.Errorf("libraries %.200v decoded as %.200v", tt.libraries, got.Libraries)
		}
	}
}

// A stored entry with such a state was rejected, and must be again.
func TestReplayRejectsFieldsAboveTheLevelOfTheirState(t *testing.T) {
	for name, tt := range map[string]struct {
		level int
		add   func(*State)
	}{
		"spread":     {oldlevel.Spread, func(s *State) { s.Spread = s.Slots }},
		"migration":  {oldlevel.Members, func(s *State) { s.LastMigration = 1 }},
		"everywhere": {oldlevel.Chunks, func(s *State) { s.Everywhere = []string{"c:"} }},
	} {
		for _, level := range []int{tt.level - 1, tt.level} {
			s := sample()
			s.Features = level
			tt.add(s)
			if _, err := Decode(s.Encode()); (err == nil) != (level == tt.level) {
				t.Errorf("%s at level %d: error %v", name, level, err)
			}
		}
	}
}

func TestDeadNodesAndPinsNeedTheirFeatureLevel(t *testing.T) {
	for _, level := range []int{oldlevel.Merge, oldlevel.Jobs} {
		dead, pinned := sample(), sample()
		dead.Nodes[0].Dead, pinned.Groups[0].Pinned = true, "w1"
		for _, s := range []*State{dead, pinned} {
			s.Features = level
			if _, err := Decode(s.Encode()); (err == nil) != (level == oldlevel.Jobs) {
				t.Errorf("Decode(%s): error %v", s.Encode(), err)
			}
		}
	}
}

// FuzzSystem sends arbitrary initial states and node descriptions. Nothing may panic, a rejected call must not
// change the state, and an accepted state must be valid and survive a snapshot.
func FuzzSystem(f *testing.F) {
	first := sample().Encode()
	node, err := json.Marshal(Node{ID: "e1", Region: "east", Identity: "s1", Incarnation: 9, RESPAddr: "127.0.0.1:6379"})
	if err != nil {
		f.Fatal(err)
	}
	f.Add(first, string(node))
	f.Add(first, `{"id":"e1","id":"w1","region":"west","seat":"s2","incarnation":18446744073709551615}`)
	f.Add(strings.Replace(first, `"epoch":3`, `"epoch":3,"epoch":18446744073709551615,"EPOCH":1`, 1), `{"id":"\ud800"}`)
	f.Add(strings.Replace(first, `"epoch":3`, `"epoch":9223372036854775807`, 1), string(node)) // the maximum epoch
	f.Add(strings.Replace(first, `"last":8191`, `"last":-1`, 1), "null")
	f.Fuzz(func(t *testing.T, first, description string) {
		g := newGroup(t)
		if v := g.do("SYS.INIT", first); v.IsError() {
			if g.do("SYS.STATE").Kind != resp.Nil || g.do("SYS.INIT", sample().Encode()).IsError() {
				t.Fatalf("rejected SYS.INIT %q left a state behind", first)
			}
		}
		before := g.state()
		if v := g.do("SYS.INIT", before.Encode()); v.IsError() {
			t.Fatalf("repeating SYS.INIT %q failed: %v", first, v)
		}
		refused := g.do("SYS.NODE", description).IsError()
		after := g.state()
		if after.Epoch < before.Epoch || after.Encode() != before.Encode() && (refused || after.Epoch != before.Epoch+1) {
			t.Fatalf("SYS.NODE %q produced state\n%s\nfrom\n%s", description, after.Encode(), before.Encode())
		}
		var b bytes.Buffer
		if _, err := g.m.Snapshot().WriteTo(&b); err != nil {
			t.Fatal(err)
		}
		m, err := fsm.Restore(g.config(), &b)
		if err != nil || m.Snapshot().Sum() != g.m.Snapshot().Sum() {
			t.Fatalf("state checksum differs after a snapshot restore: %v", err)
		}
	})
}
