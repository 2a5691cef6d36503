package history

import (
	"math/rand/v2"
	"strings"
	"sync"
	"testing"
	"time"

	"phonond/redisproto/resp"
	"phonond/scripts/harness/virtualtime"
)

// The digests in these histories are "-", because the checker ignores them.
func TestCheckerDetectsLostOrDuplicatedMergedEvents(t *testing.T) {
	const nothingLeft = `
		9 900-901 GET R = nil
		9 902-903 HGETALL phonon_R.completions = []`
	// Node n is partitioned. Writes that it acknowledged between 100 and 300 ms may be lost.
	recovery := Recovery{
		LossFrom:    100 * time.Millisecond,
		Partitioned: 150 * time.Millisecond,
		Healed:      250 * time.Millisecond,
		Rejoined:    map[string]time.Duration{"n": 300 * time.Millisecond},
	}
	for _, tt := range []struct {
		name, violation, text string
		recovered             bool
	}{
		{name: "executed twice, with one payload", text: `
			1 10-11 REF.MERGE R a - e1 = [merged 1 0 1 5 nil nil]
			2 20-21 REF.MERGE R b - e2 = [changed e1 events]
			2 30-31 REF.MERGE R b - e1,e2 = ?
			2 40-41 REF.MERGE R b - e1,e2 = [merged 0 1 2 5 9 e1,e2]
			3 50-51 REF.WAITLAST R c SESSION s@g = [2 5 11 e1,e2]
			3 60-61 REF.DONE R 11 = 1` + nothingLeft},
		{name: "failed, and never stored", violation: "e1 was acknowledged, and is lost", text: `
			1 10-11 REF.MERGE R a - e1 = [merged 0 1 1 5 9 e1]
			1 20-21 REF.FAIL R 9 rejected = [dead 1 0]` + nothingLeft},
		{name: "a dead letter is retried", text: `
			1 10-11 REF.MERGE R a - e1 = [merged 0 1 1 5 9 e1]
			1 20-21 REF.FAIL R 9 rejected = [dead 1 0]
			1 30-31 REF.RETRY R 5 = 12
			2 40-41 REF.CLAIM R c SESSION s@g = [claimed 12 13 1 e1 events 0 0]
			2 50-51 REF.DONE R 13 = 1` + nothingLeft},
		{name: "left in the key and in a completion", text: `
			1 10-11 REF.MERGE R a - e1 = [merged 0 1 1 5 nil nil]
			1 20-21 REF.MERGE R b - e2 = [merged 1 0 1 7 nil nil]
			9 900-901 GET R = e2
			9 902-903 HGETALL phonon_R.completions = [5.last a 5.payload e1]`},
		{name: "the generation ends between the final reads", text: `
			1 10-11 REF.MERGE R a - e1 = [merged 1 0 1 5 nil nil]
			9 900-901 GET R = e1
			9 902-903 HGETALL phonon_R.completions = [5.payload e1]`},
		{name: "lost", violation: "e1 was acknowledged, and is lost", text: `
			1 10-11 REF.MERGE R a - e1 = [merged 1 0 1 5 nil nil]
			2 20-21 REF.MERGE R b - e2 = [changed e1 events]` + nothingLeft},
		{name: "twice in a payload", violation: "e1 was merged twice", text: `
			1 10-11 REF.MERGE R a - e1 = ?
			1 20-21 REF.MERGE R a - e1,e1 = [merged 0 1 2 5 9 e1,e1]`},
		{name: "in two generations", violation: "e1 was merged twice", text: `
			1 10-11 REF.MERGE R a - e1 = ?
			3 15-16 REF.WAITLAST R c SESSION s@g = [1 5 6 e1]
			1 20-21 REF.MERGE R a - e1 = [merged 0 1 1 7 9 e1]`},
		{name: "back in the key after its execution", violation: "e1 was merged twice", text: `
			1 10-11 REF.MERGE R a - e1 = [merged 0 1 1 5 9 e1]
			9 900-901 GET R = e1`},
		{name: "two payloads", violation: "generation 5 has two payloads", text: `
			1 10-11 REF.MERGE R a - e1 = [merged 0 1 1 5 9 e1]
			3 50-51 REF.WAITLAST R c SESSION s@g = [1 5 11 nil]`},
		{name: "merged despite noref", violation: "e1 was reported as not merged", text: `
			1 10-11 REF.MERGE R a - e1 = ?
			1 20-21 REF.MERGE R a - e1 = [noref 600000]
			9 900-901 GET R = e1`},
		{name: "merged despite a rejection", violation: "e1 was reported as not merged", text: `
			1 10-11 REF.MERGE R a - e1 = !
			9 900-901 GET R = e1`},
		{name: "noref after the receipt was evicted", text: `
			1 10-11 REF.MERGE R a - e1 = [merged 1 0 1 5 nil nil]
			1 20-21 REF.MERGE R b - e1,e2 = ?
			1 500-501 REF.MERGE R a - e1 = [noref 100]
			1 510-511 REF.MERGE R b - e1,e2 = [noref 100]
			9 900-901 GET R = e1,e2`},
		{name: "a delayed merge uses the next reference", text: `
			1 10-11 REF.MERGE R a - e1 = ?
			1 20-21 REF.MERGE R a - e1 = [noref 600000]
			1 30-31 REF.ACQUIRE R a SESSION s@g = [1 5]
			9 900-901 GET R = e1`},
		{name: "no receipt", violation: "a retry gets another reply", text: `
			1 10-11 REF.MERGE R a - e1 = [merged 1 0 1 5 nil nil]
			1 20-21 REF.MERGE R a - e1 = [noref 600000]`},
		{name: "a wrong receipt", violation: "a retry gets another reply", text: `
			1 10-11 REF.MERGE R a - e1 = [merged 1 0 1 5 nil nil]
			1 20-21 REF.MERGE R a - e1 = [merged 1 0 1 7 nil nil]`},
		{name: "another error", violation: "invalid reply", text: `
			1 10-11 REF.MERGE R a - e1 = ERR syntax error`},
		{name: "lost by a recovery", recovered: true, text: `
			1 110-111 REF.MERGE R a - e1 = [merged 1 0 1 5 nil nil]` + nothingLeft},
		{name: "lost although it was before a recovery", recovered: true, violation: "e1 was acknowledged, and is lost", text: `
			1 10-11 REF.MERGE R a - e1 = [merged 1 0 1 5 nil nil]
			1 110-111 REF.MERGE R b - e1,e2 = [merged 1 0 2 5 nil nil]` + nothingLeft},
		{name: "executed during a recovery", recovered: true, text: `
			1 10-11 REF.MERGE R a - e1 = [merged 1 0 1 5 nil nil]
			3 110-111 REF.WAITLAST R c SESSION s@g = [1 5 11 e1]
			3 120-121 REF.DONE R 11 = 1` + nothingLeft},
		{name: "a recovery reopens a generation", recovered: true, violation: "e2 was merged into generation 5", text: `
			1 110-111 REF.MERGE R a - e1 = [merged 0 1 1 5 9 e1]
			1 400-401 REF.MERGE R b - e2 = [merged 0 1 1 5 20 e2]`},
		{name: "a lost state says noref", recovered: true, text: `
			1 110-111 REF.MERGE R a - e1 = ?
			1 200-201 REF.MERGE R a - e1 = [noref 600000]
			1 400-401 REF.MERGE R b - e1,e1 = [merged 0 1 2 5 9 e1,e1]`},
	} {
		t.Run(tt.name, func(t *testing.T) {
			ops := parse(t, tt.text)
			if tt.recovered {
				ops = recovery.Adjust(ops)
			}
			report := Check(ops, CheckOptions{})
			if err := report.Err(); (err == nil) != (tt.violation == "") || err != nil && !strings.Contains(err.Error(), tt.violation) {
				t.Errorf("got %v, want %q", err, tt.violation)
			}
		})
	}
}

// A correct server causes no violations, and the workload triggers every kind of REF.MERGE reply.
func TestMergeCheckerAcceptsCorrectServer(t *testing.T) {
	var ops []Op
	virtualtime.Test(t, func(t *testing.T) {
		s := &sessionServer{server: newServer(1, none), heard: map[string]time.Time{}, ttl: map[string]time.Duration{}}
		r := NewRecorder(func() time.Duration { return time.Since(s.start) })
		w := NewMergeWorkload(rand.New(rand.NewPCG(1, 0)), "t")
		var running sync.WaitGroup
		for n := range 4 {
			c := w.Merger(n)
			running.Go(func() {
				for range 2000 {
					c.Step(r, "n", func(commands [][]string) ([]resp.Value, error) { return s.serve(commands, s.do) }, func() {}, nil)
				}
			})
		}
		running.Wait()
		s.late.Wait()
		for _, args := range FinalReads(r.Ops()) {
			r.Do(4, "n", args, func(args ...string) (resp.Value, error) { return s.once(args), nil })
		}
		ops = r.Ops()
	})
	report := Check(ops, CheckOptions{})
	if err := report.Err(); err != nil {
		t.Fatal(err)
	}
	replies, merged := map[string]int{}, map[string]bool{}
	for _, op := range ops {
		if status := mergeStatus(op.Reply); status == "merged" && merged[op.Args[2]] {
			replies["receipt"]++
		} else if status != "" {
			replies[status]++
			merged[op.Args[2]] = status == "merged"
		}
	}
	for _, kind := range []string{"merged", "receipt", "changed", "noref"} {
		if replies[kind] < 20 {
			t.Errorf("too few %q replies: %v", kind, replies)
		}
	}
	if report.Events != replies["merged"] {
		t.Errorf("the report has %d events, the history %d", report.Events, replies["merged"])
	}
}
