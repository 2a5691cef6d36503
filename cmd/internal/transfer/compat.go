package transfer

import (
	"context"
	"fmt"
)

// legacyLastToken acquires and releases a lock in the region that owns slots, and returns its token.
//
// Up to 0.1.0: nodes have no other way to report a region's last token.
func (m *endpoint) legacyLastToken(ctx context.Context, slots string) (int64, error) {
	var first, last int64
	if _, err := fmt.Sscanf(slots, "%d-%d", &first, &last); err != nil {
		return 0, fmt.Errorf("the reply to PHONON.REGIONS, with the slots %q, %w", slots, errReply)
	}

	c := m.db(0)
	for n := 0; ; n++ {
		key := fmt.Sprintf("{phononctl-%d}token", n)
		slot, err := c.ClusterKeySlot(ctx, key).Result()
		if err != nil {
			return 0, err
		}
		if slot < first || slot > last {
			continue
		}

		granted, err := c.Do(ctx, "lock.acquire", key, "phononctl", 1000).Slice()
		if err != nil {
			return 0, err
		}
		token, ok := granted[0].(int64)
		if !ok {
			return 0, fmt.Errorf("the reply to LOCK.ACQUIRE %w", errReply)
		}
		return token, c.Do(ctx, "lock.release", key, token).Err()
	}
}
