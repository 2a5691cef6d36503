//go:build linux

package main

import (
	"slices"
	"testing"
	"time"
)

func TestWindowKeepsTheLatencyOfStarvedOperations(t *testing.T) {
	warming, inside, starved, late := operation{1, 5}, operation{11, 13}, operation{2, 90}, operation{21, 24}
	times, completed := window([]operation{warming, inside, starved, late}, 10, 20)
	if want := []time.Duration{2, 88}; !slices.Equal(times, want) || completed != 1 {
		t.Errorf("got %v and %d completed, want %v and 1", times, completed, want)
	}
}
