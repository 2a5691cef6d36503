package storage

import (
	"log/slog"
	"strings"
	"testing"
	"time"

	"phonond/scripts/harness/virtualtime"
)

// Raft reports every attempt to reach a dead peer.
func TestRepeatedRaftErrorsAreLoggedOncePerMinute(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		var text strings.Builder
		log := NewLogger(t.Context(), slog.New(slog.NewTextHandler(&text, nil)))
		for range 125 {
			for _, peer := range []string{"b", "c"} {
				log.With("part", "x").Error("failed to heartbeat to", "peer", peer, "error", time.Now())
			}
			time.Sleep(time.Second)
		}
		if n := strings.Count(text.String(), "peer=b"); n != 3 || strings.Count(text.String(), "\n") != 2*n {
			t.Errorf("want 3 lines per peer, got:\n%s", text.String())
		}
	})
}
