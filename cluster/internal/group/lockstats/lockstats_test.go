package lockstats

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"phonond/cluster/internal/group/leadertest"
	"phonond/fsm"
	"phonond/scripts/harness/virtualtime"
)

// do applies a command, and passes its lock events to the tracker.
func do(t *Tracker, l *leadertest.Leader, line string, leads bool) {
	l.Do(line)
	t.Follow(l.State.Lock(), leads)
	l.State.Unlock()
}

func TestLockEventWakesOnlyMatchingListeners(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		l, tracker := leadertest.New(fsm.Config{}), New()
		woken, began := make(chan string, 4), time.Now()
		for _, pattern := range []string{"k", "k*", "other", "*"} {
			go func() {
				tracker.AwaitEvents(t.Context(), &l.State, leadertest.Call("TOLD "+pattern+" 0 10 5000"))
				woken <- fmt.Sprint(pattern, " ", time.Since(began))
			}()
		}
		time.Sleep(time.Second)
		do(tracker, l, "LOCK.ACQUIRE k me 60000", true)
		got := []string{<-woken, <-woken, <-woken, <-woken}
		if want := []string{"* 1s", "k 1s", "k* 1s", "other 5s"}; !slices.Equal(slices.Sorted(slices.Values(got)), want) {
			t.Errorf("listeners returned as %q, want %q", got, want)
		}
		if n := len(tracker.listeners.all); n != 0 {
			t.Errorf("%d listeners remain, want 0", n)
		}
	})
}

func TestOnlyLeaderCountsEvents(t *testing.T) {
	l, tracker := leadertest.New(fsm.Config{}), New()
	do(tracker, l, "LOCK.ACQUIRE a me 60000", false)
	do(tracker, l, "LOCK.ACQUIRE b me 60000", true)
	do(tracker, l, "DEL a", true)
	if s := tracker.Stats(); s.Granted != 1 || s.Forced != 1 {
		t.Errorf("counted %d grants and %d revocations, want 1 and 1", s.Granted, s.Forced)
	}
}
