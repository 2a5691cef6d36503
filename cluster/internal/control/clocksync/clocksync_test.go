package clocksync

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"
)

// start is the true time at uptime 0, in Unix ms.
const start = 1_700_000_000_000

// harness simulates the clocks of several nodes, as seen from a-1.
type harness struct {
	*Clocks
	up        time.Duration
	offsets   map[string]time.Duration // each node's offset from the true time
	silent    map[string]bool          // nodes that do not answer, or do not report their clocks
	roundTrip time.Duration            // round-trip time of a report
}

// newHarness creates the nodes a-1, a-2, and so on, with the given clock offsets.
func newHarness(fast ...time.Duration) *harness {
	w := &harness{up: time.Hour, offsets: map[string]time.Duration{}, silent: map[string]bool{}}
	w.Clocks = New("a-1", func() time.Duration { return w.up })
	var names []string
	for i, by := range fast {
		names = append(names, fmt.Sprint("a-", i+1))
		w.offsets[names[i]] = by
	}
	w.SetNodes(names)
	w.read()
	return w
}

func (w *harness) right() int64 { return start + w.up.Milliseconds() }

// read reads all clocks once.
func (w *harness) read() {
	for _, node := range w.nodes {
		if w.silent[node] {
			continue
		}
		asked := w.up
		if node != w.node {
			w.up += w.roundTrip / 2
		}
		a := Report{Wall: w.right() + w.offsets[node].Milliseconds()}
		if node != w.node {
			w.up += w.roundTrip / 2
		}
		w.Record(node, a, asked)
	}
}

// wrong returns the nodes whose clocks are wrong.
func (w *harness) wrong() string {
	var names []string
	for _, c := range w.Comparison().Clocks {
		if c.Wrong {
			names = append(names, c.Node)
		}
	}
	return strings.Join(names, " ")
}

func TestMajorityOfClocksDeterminesWallTime(t *testing.T) {
	const s, h = time.Second, time.Hour
	for _, tt := range []struct {
		what   string
		fast   []time.Duration
		agreed bool
		wrong  string
	}{
		{what: "one node", fast: []time.Duration{0}, agreed: true},
		{what: "two that agree", fast: []time.Duration{0, s / 10}, agreed: true},
		{what: "two that differ", fast: []time.Duration{0, h}, wrong: "a-1 a-2"},
		{what: "the asking node is ahead", fast: []time.Duration{h, 0, 0}, agreed: true, wrong: "a-1"},
		{what: "another one is behind", fast: []time.Duration{0, -h, 0}, agreed: true, wrong: "a-2"},
		{
			what:   "two of five are wrong in the same way",
			fast:   []time.Duration{h, h, 0, 0, s / 10},
			agreed: true,
			wrong:  "a-1 a-2",
		},
		{what: "two against two", fast: []time.Duration{h, h, 0, 0}, wrong: "a-1 a-2 a-3 a-4"},
		{what: "one of four", fast: []time.Duration{0, 0, 0, -h}, agreed: true, wrong: "a-4"},
		{what: "all differ", fast: []time.Duration{0, h, 2 * h}, wrong: "a-1 a-3"},
		{what: "all differ a little", fast: []time.Duration{0, s / 10, s / 5, 3 * s / 10}, agreed: true},
	} {
		w := newHarness(tt.fast...)
		ms, agreed := w.Now()
		if agreed != tt.agreed || w.wrong() != tt.wrong {
			t.Errorf("%s: got agreed = %v, wrong clocks = %q", tt.what, agreed, w.wrong())
		}
		if off := ms - w.right(); agreed && (off < 0 || off > 200) {
			t.Errorf("%s: majority time is off by %d ms, want 0 to 200", tt.what, off)
		}
	}
}

// If no majority of clocks agrees, a group's wall time runs on, and only a clock within MaxSkew adjusts it.
func TestLoggedWallTimeJumpsOnlyIfMostClocksAgree(t *testing.T) {
	const hour = 3_600_000
	for _, tt := range []struct {
		what       string
		fast       []time.Duration
		last, want int64 // the group's previous and expected wall time, relative to the true time
	}{
		{what: "a majority sets it ahead", fast: []time.Duration{time.Hour, 0, 0}, last: -24 * hour, want: 0},
		{what: "a majority brings it back", fast: []time.Duration{time.Hour, 0, 0}, last: hour, want: 0},
		{what: "a wrong clock without a majority", fast: []time.Duration{time.Hour, 0}, last: 100, want: 100},
		{what: "a right clock without a majority", fast: []time.Duration{0, time.Hour}, last: 100, want: 0},
		{what: "neither is near", fast: []time.Duration{0, time.Hour}, last: -24 * hour, want: -24 * hour},
	} {
		w := newHarness(tt.fast...)
		if got := w.Time(w.right()+tt.last) - w.right(); got != tt.want {
			t.Errorf("%s: entry time is off by %d ms, want %d", tt.what, got, tt.want)
		}
	}
	// A new group starts from the earliest clock, because its time can be stepped forward later.
	w := newHarness(time.Hour, 0)
	if got := w.Time(5000) - w.right(); got != 0 {
		t.Errorf("initial time of a new group is off by %d ms, want 0", got)
	}
}

func TestSilentNodesDoNotCountTowardClockMajority(t *testing.T) {
	w := newHarness(0, 0, time.Hour, 0)
	w.silent["a-2"], w.silent["a-4"] = true, true
	w.up += reportMaxAge + time.Second
	w.read()
	if _, agreed := w.Now(); agreed {
		t.Error("one of two disagreeing clocks counts as a majority")
	}
	if known := slices.IndexFunc(w.Comparison().Clocks, func(c Clock) bool { return !c.Known }); known != 1 {
		t.Errorf("clock of silent node a-2 is still known: %+v", w.Comparison().Clocks)
	}
	w.offsets["a-3"] = 0
	w.read()
	if ms, agreed := w.Now(); !agreed || ms != w.right() {
		t.Errorf("with two agreeing clocks: time is off by %d ms, agreed = %v; want 0, true", ms-w.right(), agreed)
	}
	w.silent["a-3"] = true
	w.up += reportMaxAge + time.Second
	w.read()
	if _, agreed := w.Now(); agreed {
		t.Error("one of four clocks counts as a majority")
	}
	w.SetNodes([]string{"a-1"})
	if _, agreed := w.Now(); !agreed {
		t.Error("the clock of a single-node cluster is not trusted")
	}
}

// Stepping one node's clock does not affect the majority's time, even before the next reading.
func TestSteppingOneClockDoesNotChangeMajorityTime(t *testing.T) {
	w := newHarness(0, 0, 0)
	for _, name := range []string{"a-1", "a-2", "a-3"} {
		for _, by := range []time.Duration{time.Hour, -24 * time.Hour, 0} {
			w.offsets[name] = by
			for range 2 {
				if ms, agreed := w.Now(); !agreed || ms != w.right() {
					t.Errorf("%s stepped by %v: majority time is off by %d ms, agreed = %v; want 0, true", name, by, ms-w.right(), agreed)
				}
				w.up += 5 * time.Second
				w.read()
			}
			if wrong := w.wrong(); wrong != map[bool]string{true: "", false: name}[by == 0] {
				t.Errorf("%s stepped by %v: wrong clocks = %q", name, by, wrong)
			}
		}
	}
}

// A slow response is imprecise, so it neither replaces a fast one nor makes a correct clock look wrong.
func TestSlowClockReportDoesNotReplacePreciseOne(t *testing.T) {
	w := newHarness(0, 0, 0)
	for range 100 {
		w.up += 5 * time.Second
		asked := w.up
		a := Report{Wall: w.right()} // the clock is read now, but the report arrives late
		w.up += 2 * time.Second
		w.Record("a-2", a, asked)
		w.Record("a-3", a, asked)
		w.Record("a-1", Report{Wall: w.right()}, w.up)
		ms, agreed := w.Now()
		if off := ms - w.right(); !agreed || off != 0 || w.wrong() != "" {
			t.Fatalf("time is off by %d ms, agreed = %v, wrong clocks = %q; want 0, true, none", off, agreed, w.wrong())
		}
	}
	w.Record("a-2", Report{Wall: w.right() + 3_600_000}, w.up-2*time.Second)
	if w.wrong() != "a-2" {
		t.Errorf("after stepping a-2 by an hour: wrong clocks = %q, want a-2", w.wrong())
	}
}

// A clock near MaxSkew does not flap between wrong and right.
func TestClockSkewWarningHasHysteresis(t *testing.T) {
	w := newHarness(0, 0, MaxSkew+10*time.Millisecond)
	for _, tt := range []struct {
		ahead time.Duration
		wrong string
	}{{MaxSkew - 50*time.Millisecond, "a-3"}, {MaxSkew / 3, ""}, {MaxSkew - 50*time.Millisecond, ""}} {
		w.offsets["a-3"] = tt.ahead
		w.up += time.Second
		w.read()
		if w.wrong() != tt.wrong {
			t.Errorf("with a-3 %v ahead: wrong clocks = %q", tt.ahead, w.wrong())
		}
	}
}

// A leader reports its groups' times along with its own clock, which may be wrong.
func TestGroupWallTimeIsCheckedAgainstMajorityOfNodeClocks(t *testing.T) {
	w := newHarness(0, 0, time.Hour)
	w.Record("a-3", Report{Wall: w.right() + 3_600_000, Groups: map[string]int64{"east": w.right(), "west": w.right() + 3_600_000}}, w.up)
	for i, want := range []Group{{"east", "a-3", 0, false}, {"west", "a-3", time.Hour, true}} {
		if got := w.Comparison().Groups[i]; got != want {
			t.Errorf("group comparison = %+v, want %+v", got, want)
		}
	}
}

// Two nodes respond late, so their clocks seem to be behind. The third reading is precise.
func TestSlowClockReportsDoNotOutvotePreciseOne(t *testing.T) {
	w := newHarness(0)
	w.SetNodes([]string{"a-1", "a-2", "a-3"})
	for node, late := range map[string]time.Duration{"a-2": 7 * time.Second, "a-3": 14 * time.Second} {
		asked, a := w.up, Report{Wall: w.right()}
		w.up += late
		w.Record(node, a, asked)
	}
	if now, ok := w.Now(); !ok || now-w.right() < -100 || now-w.right() > 100 {
		t.Errorf("majority time is off by %d ms, agreed = %t; want within 100 ms, true", now-w.right(), ok)
	}
}

func TestNewLeadersReportReplacesThatOfASilentOne(t *testing.T) {
	w := newHarness(0, 0, 0)
	w.Record("a-2", Report{Wall: w.right(), Groups: map[string]int64{"east": w.right() + 3_600_000}}, w.up)
	w.up += time.Second
	w.Record("a-3", Report{Wall: w.right(), Groups: map[string]int64{"east": w.right()}}, w.up)
	if got, want := w.Comparison().Groups, []Group{{Name: "east", Leader: "a-3"}}; !slices.Equal(got, want) {
		t.Errorf("groups = %+v, want %+v", got, want)
	}
}
