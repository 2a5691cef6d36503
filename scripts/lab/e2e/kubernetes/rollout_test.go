//go:build unix

package kubernetes

import "testing"

// TestNoWriteFailsDuringKubernetesRollout creates the pods of the manifest, and updates them while one is down and each loses its disk. No write may fail.
func TestNoWriteFailsDuringKubernetesRollout(t *testing.T) {
	t.Chdir("../../../..")
	if err := Rollout(t.Context(), []string{"-short", "-data", "16"}); err != nil {
		t.Fatal(err)
	}
}
