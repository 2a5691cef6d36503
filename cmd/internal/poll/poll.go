// Package poll has the pause of the retry and polling loops of phonond and phononctl.
package poll

import (
	"context"
	"time"
)

// Sleep sleeps for d. It returns false as soon as ctx is done.
func Sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-ctx.Done():
		return false
	case <-time.After(d):
		return true
	}
}
