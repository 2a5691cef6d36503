package main

import (
	"testing"
	"time"
)

// TestScavengerRunsAfterMassDisconnect: once after many clients have disconnected, and not after a few.
func TestScavengerRunsAfterMassDisconnect(t *testing.T) {
	for _, tt := range []struct {
		name    string
		clients []int // at each count
		due     int   // index of the count at which memory is returned, -1 for never
	}{
		{"nobody", []int{100, 100, 100}, -1},
		{"a crowd that stays", []int{100, 6000, 6000, 5500, 6000}, -1},
		{"one that goes", []int{100, 6000, 6000, 200, 200, 200}, 4},
		{"one that takes long to go", []int{6000, 4000, 3500, 2000, 200, 200}, 4},
		{"one that is there again", []int{6000, 200, 6000, 6000}, -1},
		{"some", []int{550, 100, 100, 100}, -1},
		{"a part", []int{6000, 4000, 4000, 4000}, -1},
	} {
		now := time.Now()
		x, due := scavenger{}, -1
		for i, n := range tt.clients {
			if x.due(now.Add(time.Duration(i)*scavengeInterval), n) {
				if due >= 0 {
					t.Errorf("%s: again at look %d", tt.name, i)
				}
				due = i
			}
		}
		if due != tt.due {
			t.Errorf("%s: at look %d, not %d", tt.name, due, tt.due)
		}
	}
	x, now, n := scavenger{}, time.Now(), 0
	for i := range 6 * 60 { // an hour with many clients in every second minute
		if x.due(now.Add(time.Duration(i)*scavengeInterval), 100+6000*(i/6%2)) {
			n++
		}
	}
	if most := int(time.Hour / scavengeCooldown); n < most/2 || n > most {
		t.Errorf("%d times in an hour", n)
	}
}
