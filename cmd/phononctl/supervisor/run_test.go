//go:build unix

package supervisor

import (
	"testing"
	"time"
)

// A session that nearly expired and then recovered while waiting for the lock must not terminate the command.
func TestSessionExpiryWarningIsClearedByLaterKeepAlive(t *testing.T) {
	d := make(expiryChan, 1)
	d.set(time.Now())
	d.set(time.Time{})
	if end := <-d; !end.IsZero() {
		t.Errorf("expiry = %v, want zero", end)
	}
}
