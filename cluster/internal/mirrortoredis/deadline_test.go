package mirrortoredis

import (
	"context"
	"errors"
	"testing"
	"time"

	"phonond/scripts/harness/proctest"
)

// A transaction that executes too late deletes the mirror's progress hash, which forces a full resync.
func TestMirrorTransactionExecutedTooLateForcesFullResync(t *testing.T) {
	t.Parallel()
	target := Target{Addresses: []string{proctest.RunRedis(t)}}
	ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
	defer cancel()
	conn, err := dialTo(ctx, &target, target.Addresses[0], cursorKey+"east")
	if err != nil {
		t.Fatal(err)
	}
	defer conn.close()
	for _, tt := range []struct {
		until int64
		kept  bool
	}{{0, true}, {time.Now().Add(time.Hour).UnixMilli(), true}, {time.Now().UnixMilli() - 1, false}} {
		next := cursor{cluster: "c1", writer: "a", heartbeat: conn.cursor.heartbeat + 1}
		if err := conn.commit(ctx, nil, next, tt.until); tt.kept && err != nil || !tt.kept && !errors.Is(err, errCursorChanged) {
			t.Fatal(err)
		}
		if conn.cursor.exists() != tt.kept {
			t.Errorf("until %d: cursor = %+v, want exists = %v", tt.until, conn.cursor, tt.kept)
		}
		if left := conn.redis.TTL(ctx, conn.key).Val(); tt.kept && left != -1 {
			t.Errorf("until %d: cursor TTL = %v, want none", tt.until, left)
		}
	}
}
