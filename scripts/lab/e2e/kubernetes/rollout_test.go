//go:build unix

package kubernetes

import (
	"errors"
	"maps"
	"slices"
	"testing"

	"phonond/scripts/harness/container"
	"phonond/scripts/harness/kubemanifest"
)

// TestNoWriteFailsDuringKubernetesRollout creates the pods of the manifest, and updates them while one is down and
// each loses its disk. No write may fail.
func TestNoWriteFailsDuringKubernetesRollout(t *testing.T) {
	t.Chdir("../../../..")
	if err := Rollout(t.Context(), []string{"-short", "-data", "16"}); errors.Is(err, container.ErrUnsupported) {
		t.Skip(err)
	} else if err != nil {
		t.Fatal(err)
	}
}

// Any two nodes can be the quorum of a group. A spread constraint would let them share a worker if workers are few.
func TestPodsNeverShareAWorker(t *testing.T) {
	set, err := kubemanifest.Read("../../../../" + kubemanifest.Dir)
	if err != nil {
		t.Fatal(err)
	}
	pod := set.Spec.Template
	if !slices.ContainsFunc(pod.Spec.Affinity.Anti.Required, func(term kubemanifest.AffinityTerm) bool {
		return term.TopologyKey == "kubernetes.io/hostname" && maps.Equal(term.Selector.Labels, pod.Metadata.Labels)
	}) {
		t.Error("the pods have no required anti-affinity to each other by host name")
	}
}
