package main

import (
	"testing"
	"time"
)

// Memory is returned once after many clients disconnect, and not after a few do.
func TestMemoryIsReturnedToOSAfterMassDisconnect(t *testing.T) {
	for _, tt := range []struct {
		name    string
		clients []int // the client count at each sample
		due     int   // index of the sample that triggers the scavenge, or -1
	}{
		{"no disconnects", []int{100, 100, 100}, -1},
		{"clients stay", []int{100, 6000, 6000, 5500, 6000}, -1},
		{"mass disconnect", []int{100, 6000, 6000, 200, 200, 200}, 4},
		{"gradual disconnect", []int{6000, 4000, 3500, 2000, 200, 200}, 4},
		{"clients reconnect", []int{6000, 200, 6000, 6000}, -1},
		{"few disconnects", []int{550, 100, 100, 100}, -1},
		{"less than half disconnect", []int{6000, 4000, 4000, 4000}, -1},
	} {
		now := time.Now()
		x, due := scavenger{}, -1
		for i, n := range tt.clients {
			if x.due(now.Add(time.Duration(i)*scavengeInterval), n) {
				if due >= 0 {
					t.Errorf("%s: scavenged again at sample %d", tt.name, i)
				}
				due = i
			}
		}
		if due != tt.due {
			t.Errorf("%s: scavenged at sample %d, want %d", tt.name, due, tt.due)
		}
	}
	x, now, n := scavenger{}, time.Now(), 0
	for i := range 6 * 60 { // an hour in which the client count spikes every other minute
		if x.due(now.Add(time.Duration(i)*scavengeInterval), 100+6000*(i/6%2)) {
			n++
		}
	}
	if most := int(time.Hour / scavengeCooldown); n < most/2 || n > most {
		t.Errorf("scavenged %d times in an hour, want about one per cooldown", n)
	}
}
