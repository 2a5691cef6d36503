package client

import (
	"errors"
	"testing"
	"time"

	"phonond/client/clienttest"
)

func TestRetriedPipelineKeepsUnknownOutcomeOfEarlierAttempt(t *testing.T) {
	replies := map[string]any{"DOWN": clienttest.Error("CLUSTERDOWN no leader for region a")}
	node := clienttest.Start(t, replies, clienttest.Drop("DOWN", 1))
	c := open(t, Config{Addrs: []string{node.Addr}, Timeout: 500 * time.Millisecond})
	for _, r := range c.pipelineRetrying(t.Context(), [][]any{{"DOWN"}, {"DOWN"}}) {
		if !errors.Is(r.err, ErrUnknownOutcome) || errors.Is(r.err, ErrNotApplied) {
			t.Errorf("got %v, want an unknown outcome", r.err)
		}
	}
}
