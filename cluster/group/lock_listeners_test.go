package group

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

// Listeners are woken immediately by events that match their pattern, and not by others.
func TestLockEventWakesOnlyMatchingListeners(t *testing.T) {
	runWaitTest(t, func(r *harness, n *replica) {
		done := make(chan string, 4)
		for _, pattern := range []string{"k", "k*", "other", "*"} {
			go func() {
				n.awaitEvents(call("TOLD", pattern, "0", "10", "5000"))
				done <- pattern
			}()
		}
		waiting := func() (patterns []string) {
			synctest.Wait()
			n.locks.listeners.mu.Lock()
			defer n.locks.listeners.mu.Unlock()
			for l := range n.locks.listeners.all {
				if patterns = append(patterns, l.pattern); len(l.signal) != 0 {
					t.Errorf("listener %s was woken without a matching event", l.pattern)
				}
			}
			return patterns
		}
		if all := waiting(); len(all) != 4 {
			t.Errorf("listeners = %q, want 4", all)
		}
		time.Sleep(time.Second)
		n.take("me", "60000")
		if left := waiting(); !slices.Equal(left, []string{"other"}) {
			t.Errorf("remaining listeners = %q, want [other]", left)
		}
		for range 4 {
			<-done
		}
	})
}
