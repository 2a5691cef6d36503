package feature

import "testing"

// Without the release, operators would be told that an upgrade from this level cannot be rolled back.
func TestEveryLevelBelowTheHighestHasARelease(t *testing.T) {
	for level := Lowest; level < Highest; level++ {
		if Release(level) == "" {
			t.Errorf("level %d has no release", level)
		}
	}
}
