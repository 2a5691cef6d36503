package errtext_test

import (
	"bytes"
	"fmt"
	"strings"
	"testing"

	"phonond/fsm"
	"phonond/fsm/oplog"
	"phonond/fsm/system"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// testdata/log-0.3.0.txt holds the steps of [provokeErrors] in release 0.3.0. There, package fsm has the names of oplog.

// step is the outcome of one log entry.
type step struct {
	call   string
	reply  resp.Value
	digest uint64
}

func (s step) String() string {
	return fmt.Sprintf("%.60s\n\t%016x %s\n", s.call, s.digest, s.reply.Str)
}

// logOf returns a function that applies its arguments to a new machine as one entry, and returns the last outcome.
func logOf(t *testing.T, cfg fsm.Config) func(lines ...string) step {
	m := fsm.New(cfg)
	return func(lines ...string) step {
		r := oplog.Request{Kind: oplog.FromLeader}
		for _, line := range lines {
			r.Calls = append(r.Calls, command.Call{Args: bytes.Split([]byte(line), []byte(" "))})
		}
		e := oplog.Entry{Epoch: 1, Term: 1, Stamp: 1000, Wall: 1_700_000_000_000, Requests: []oplog.Request{r}}
		out, err := m.Apply(m.Index()+1, 1, &e)
		if err != nil {
			t.Fatal(err)
		}
		s := step{call: lines[len(lines)-1], digest: m.Digest()}
		if len(out[0].Replies) > 0 {
			s.reply = out[0].Replies[len(lines)-1]
		}
		return s
	}
}

// repeat returns n times the lines, with # replaced by the repetition's number.
func repeat(n int, lines ...string) (all []string) {
	for i := range n {
		for _, line := range lines {
			all = append(all, strings.ReplaceAll(line, "#", fmt.Sprint(i)))
		}
	}
	return all
}

// provokeErrors applies logs below feature level 6 that provoke each reworded reply.
func provokeErrors(t *testing.T) (steps []step) {
	apply := logOf(t, fsm.Config{Group: "eu", Table: fsm.DataCommands()})
	each := func(lines ...string) {
		for _, line := range lines {
			steps = append(steps, apply(line))
		}
	}
	each("LOCK.ACQUIRE l me 1000 SHARED", "LOCK.ACQUIRE l me 1000", "LOCK.ACQUIRE l me 0", "LOCK.ACQUIRE l me 1 DELAY x",
		"LOCK.ACQUIRE l me 1 META "+strings.Repeat("m", 5000), "LOCK.MULTI 0 l me 1000", "LOCK.MULTI 2 l other me 1000 SHARED",
		"LOCK.RELEASE l x", "LOCK.LIST 0 OLDER x", "SET plain v", "LOCK.REVOKE plain 1", "TOKEN.RAISE 0562949953421312",
		"SEM.ACQUIRE s me 1000", "SEM.ACQUIRE s me 1000 LIMIT 0", "SEM.ACQUIRE s me 1000 LIMIT 3", "SEM.ACQUIRE s you 1000 LIMIT 12",
		"SEM.ACQUIRE s me 1000 PERMITS 2", "SEM.ACQUIRE s you 1000 PERMITS 4", "SEM.ACQUIRE l me 1000", "LOCK.ACQUIRE s me 1000",
		"LOCK.ACQUIRE k me 0 SESSION s@eu", "SESSION.PUT s@eu 5000 - - - - 0", "SESSION.PUT s@eu 6000 - - - - 0",
		"REF.WAITLAST r p WAIT x", "REF.WAITLAST r p WAIT 1", "REF.ACQUIRE r p", "REF.MERGE r p x v", "REF.MERGE r p  v TYPE ",
		"REF.MERGE r p  v", "REF.ACQUIRE r p", "REF.ACQUIRE l p", "REF.MERGE l p  v", "TOLD * 1000 1",
		"MOVE.CLOSE 1 1", "BACKUP.LOAD x", "RESTORE.BEGIN id 1 p", "RESTORE.APPLY id", "RESTORE.ABORT id", "LPUSH plain v")
	apply(repeat(10_000, "LOCK.ACQUIRE crowd # 1000 SHARED")...)
	each("LOCK.ACQUIRE crowd me 1000 SHARED")
	apply("HSET phonon_q.completions " + strings.Join(repeat(3_000, "# v"), " "))
	each("REF.ACQUIRE q p SESSION s@eu")
	apply(repeat(7_000, "LOCK.ACQUIRE throng # 1000 SHARED")...)
	each("TOLD * 1 1", "EVERYWHERE.GUARD e:", "SET e:k v", "GET plain")

	apply = logOf(t, fsm.Config{Group: "system", Table: system.Commands()})
	state := system.State{
		Features: 1, Name: "prod", ID: strings.Repeat("ab", 16), Epoch: 1, Goal: "node", Regions: []system.Region{{Name: "eu", Epoch: 1}},
		Nodes: []system.Node{{ID: "n", Region: "eu", Incarnation: 2}}, Slots: []system.Slots{{First: 0, Last: 16383, Region: "eu"}},
	}
	for _, name := range []string{"system", "eu"} {
		state.Groups = append(state.Groups, system.Group{Name: name, Home: "eu", Voters: []string{"n"}, Leaders: []string{"n"}})
	}
	each("SYS.INIT x", "SYS.INIT "+state.Encode(), "SYS.NODE x", `SYS.NODE {"id":"$1\n"}`, `SYS.NODE {"id":"n","region":"us"}`,
		`SYS.NODE {"id":"n","region":"eu"}`, "SYS.SETTING  v")
	return steps
}
