package client

import (
	"container/list"
	"testing"
)

func TestFullCacheEvictsAheadOnlyWhileEvictedNamesStayAway(t *testing.T) {
	for _, tt := range []struct {
		merging         int
		recurring, want bool
	}{
		{merging: 1, want: true},
		{merging: 1, recurring: true},
		{merging: 0, recurring: true, want: true},
	} {
		c := &Cache[int]{o: CacheOptions{Size: 3}, order: list.New(), waiting: 1, merging: tt.merging, recurring: tt.recurring}
		for range c.o.Size {
			c.order.PushFront(nil)
		}
		if got := c.isCrowded(); got != tt.want {
			t.Errorf("%+v: crowded = %t", tt, got)
		}
	}
}
