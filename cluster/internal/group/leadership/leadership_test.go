package leadership

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"phonond/cluster/internal/group/applied"
	"phonond/fsm"
	"phonond/fsm/oplog"
)

// recorder is an [Observer] that notes its calls, and whether a period was current.
type recorder struct {
	lead  *Tracker
	calls []string
}

func (r *recorder) PeriodBeginning(*Period) { r.note("prepare") }
func (r *recorder) PeriodBegun(*Period)     { r.note("begun") }
func (r *recorder) PeriodEnded(*Period)     { r.note("ended") }
func (r *recorder) LeaderMayHaveChanged()   {}

func (r *recorder) note(name string) {
	r.calls = append(r.calls, fmt.Sprint(name, " ", r.lead.Current() != nil))
}

func TestEndOfEarlierPeriodLeavesCurrentOne(t *testing.T) {
	var seen recorder
	lead := NewTracker(&seen)
	seen.lead = lead
	first, second := &Period{Term: 2}, &Period{Term: 2}
	lead.Begin(first)
	changed := lead.Changed()
	lead.End(first)
	<-changed
	lead.Begin(second)
	lead.End(first)
	if lead.Current() != second || !lead.Led(2) {
		t.Error("ending a period twice ended its successor")
	}
	lead.End(nil)
	if once := []string{"prepare false", "begun true", "ended false"}; !slices.Equal(seen.calls, slices.Repeat(once, 2)) {
		t.Errorf("callbacks, with whether a period was current: %q; want twice %q", seen.calls, once)
	}
}

func TestTimeReplyFollowsLargeBackwardClockStep(t *testing.T) {
	var given uniqueTimes
	now := time.Now().UnixMicro()
	if at := given.next(now); at != now {
		t.Errorf("next = %d, want %d", at, now)
	}
	if at := given.next(now); at != now+1 {
		t.Errorf("next = %d, want %d", at, now+1)
	}
	if hour := time.Hour.Microseconds(); given.next(now-hour) != now-hour {
		t.Error("next did not follow a backward step of one hour")
	}
}

func TestOnlyFirstEntriesOfTermMayBeWrittenToFullDisk(t *testing.T) {
	encode := func(e oplog.Entry) []byte { return applied.AppendChecksum(e.Append(nil)) }
	level := []oplog.Request{{Kind: oplog.FromLeader, Calls: fsm.Call(fsm.SetLevel, "9")}}
	expiry := []oplog.Request{{Kind: oplog.FromLeader, Calls: fsm.Call(fsm.SessionDrain, "s@eu", "1")}}
	for name, data := range map[string][]byte{
		"first entry": encode(oplog.Entry{Term: 7, Stamp: 1 << 40, Wall: 1 << 40, Epoch: 3}),
		"tick":        encode(oplog.Entry{Term: 7, CheckIndex: 1 << 30, CheckDigest: 1 << 60}),
		"request": encode(oplog.Entry{Requests: []oplog.Request{{
			Kind:       oplog.Run,
			ProposerID: 1,
			Seq:        1,
			Calls:      fsm.Call("DEL", "k"),
		}}}),
		"level":   encode(oplog.Entry{Term: 7, Requests: level}),
		"expiry":  encode(oplog.Entry{Term: 7, CheckIndex: 1 << 30, Requests: expiry}),
		"corrupt": []byte("x"),
	} {
		if got, want := OpensTerm(data), name == "first entry" || name == "level"; got != want {
			t.Errorf("OpensTerm(%s) = %v, want %v", name, got, want)
		}
	}
}
