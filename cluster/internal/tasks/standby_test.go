package tasks

import (
	"testing"
	"testing/synctest"

	"phonond/scripts/harness/virtualtime"
)

func TestStandbyTakesWorkOnlyWhileIdle(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		s := NewStandby()
		stop, release := make(chan struct{}), make(chan struct{})
		expect := func(state string, want bool) {
			synctest.Wait()
			if got := s.Try(func() { <-release }); got != want {
				t.Fatalf("%s: Try returned %v", state, got)
			}
		}
		expect("not started", false)
		go s.Run(stop)
		expect("idle", true)
		expect("busy", false)
		close(release)
		expect("idle again", true)
		close(stop)
		expect("stopped", false)
	})
}
