package fsm

import "testing"

// The log executes a built-in script again, and would get NOSCRIPT if the cache had been flushed since the fork.
func TestCachedLockScriptPinsItsFork(t *testing.T) {
	var reads ReadSet
	fork := withScripts(t).m.Fork(1000, testWall+1000)
	fork.Track(&reads)
	if v := fork.Try(callOf(0, "EVALSHA", pyAcquire, "1", "lock", "owner", "1000")); v.Int != 1 || !reads.Pinned() {
		t.Errorf("reply %s, pinned %v; want 1 and a pinned read set", show(v), reads.Pinned())
	}
}
