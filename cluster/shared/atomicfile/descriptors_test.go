package atomicfile

import (
	"errors"
	"io/fs"
	"syscall"
	"testing"
)

// Each attempt that fails for lack of descriptors releases a spare one, and the reserve is refilled afterwards.
// Other errors are not retried.
func TestRetryOpenReleasesSpareDescriptors(t *testing.T) {
	refillSpares()
	full := len(spare)
	if full == 0 {
		t.Fatal("the descriptor reserve is empty")
	}
	for _, test := range []struct{ last, want error }{{nil, nil}, {fs.ErrNotExist, fs.ErrNotExist}} {
		tries := 0
		err := RetryOpen(func() error {
			if free := full - len(spare); free != tries {
				t.Errorf("attempt %d: %d spare descriptors were released, want one per failed attempt", tries, free)
			}
			tries++
			if tries <= 3 {
				return &fs.PathError{Op: "open", Path: "x", Err: syscall.EMFILE}
			}
			return test.last
		})
		if !errors.Is(err, test.want) || tries != 4 || len(spare) != full {
			t.Errorf("RetryOpen = %v after %d attempts, with %d of %d spares; want 4 attempts and a full reserve", err, tries, len(spare), full)
		}
	}
	if err := WithSpareDescriptors(func() error {
		if len(spare) != full-releasedSpares {
			t.Errorf("reserve holds %d of %d descriptors during the call, want releasedSpares fewer", len(spare), full)
		}
		return nil
	}); err != nil || len(spare) != full {
		t.Errorf("WithSpareDescriptors = %v, with %d of %d spares; want a full reserve", err, len(spare), full)
	}
}
