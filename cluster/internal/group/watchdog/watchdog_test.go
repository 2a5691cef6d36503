package watchdog

import (
	"context"
	"strings"
	"testing"
	"time"

	"phonond/cluster/internal/group/raftshim"
	"phonond/cluster/internal/tasks"
	"phonond/scripts/harness/virtualtime"
)

func TestVerdicts(t *testing.T) {
	const never, entry = time.Hour, 7
	type activity = raftshim.Activity
	computing := activity{Applying: true, Executing: entry}
	for name, test := range map[string]struct {
		activity              activity
		raftMoves, applyMoves bool
		locked                bool
		age                   time.Duration // of the entry, when the test begins
		elsewhere             time.Duration // when another replica has applied the entry
		pause                 time.Duration // of the process, after each tick
		want                  string        // "" if the replica is not stuck within ten minutes
		after                 time.Duration
	}{
		"idle":                     {raftMoves: true},
		"Raft loop blocked":        {want: "Raft loop", after: Limit},
		"apply loop blocked":       {activity: activity{Applying: true}, raftMoves: true, want: "apply loop", after: Limit},
		"both blocked":             {activity: activity{Applying: true}, want: "apply loop", after: Limit},
		"state never unlocked":     {locked: true, raftMoves: true, want: "apply loop", after: Limit},
		"long replay":              {activity: activity{Applying: true}, applyMoves: true, locked: true},
		"slow disk or sender":      {activity: activity{Applying: true, AwaitsIO: true}},
		"Raft loop on slow disk":   {activity: activity{AwaitsIO: true}},
		"checksum of a snapshot":   {activity: activity{SnapshotTime: time.Minute}, want: "Raft loop", after: Limit + time.Minute},
		"paused process":           {pause: 3 * time.Minute},
		"entry slow everywhere":    {activity: computing, elsewhere: never, want: "entry 7", after: EntryLimit},
		"the same after a restart": {activity: computing, elsewhere: never, age: EntryLimit, want: "entry 7", after: 2 * EntryLimit},
		"entry slow only here":     {activity: computing, want: "entry 7", after: Limit},
		"entry slower here":        {activity: computing, elsewhere: time.Minute, want: "entry 7", after: slowdown * 61 * time.Second},
		"slow entry replayed":      {activity: computing, age: 3 * time.Minute},
		"entry from a fast clock":  {activity: computing, age: -time.Hour, want: "entry 7", after: Limit},
	} {
		t.Run(name, func(t *testing.T) {
			virtualtime.Test(t, func(t *testing.T) {
				began, a := time.Now(), test.activity
				a.AppendedAt = began.Add(-test.age)
				var stuck error
				var after time.Duration
				ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
				defer cancel()
				New(Config{
					Activity: func() activity {
						if test.raftMoves {
							a.RaftSteps++
						}
						if test.applyMoves {
							a.ApplySteps++
						}
						return a
					},
					Locked: func() bool { return test.locked },
					AskApplied: func(done func(uint64)) {
						done(entry - 1)
						if time.Since(began) >= test.elsewhere {
							done(entry)
						}
					},
					Verdict: func(err error) {
						if err != nil && stuck == nil {
							stuck, after = err, time.Since(began)
						}
						tasks.Sleep(ctx, test.pause)
					},
				}).Run(ctx)
				if (stuck != nil) != (test.want != "") || stuck != nil && !strings.Contains(stuck.Error(), test.want) ||
					after != test.after {
					t.Errorf("verdict %v after %v, want %q after %v", stuck, after, test.want, test.after)
				}
			})
		})
	}
}
