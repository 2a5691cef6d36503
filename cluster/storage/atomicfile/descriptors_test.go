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
		t.Fatal("no descriptor is held back")
	}
	for _, test := range []struct{ last, want error }{{nil, nil}, {fs.ErrNotExist, fs.ErrNotExist}} {
		tries := 0
		err := RetryOpen(func() error {
			if free := full - len(spare); free != tries {
				t.Errorf("try %d has %d descriptors more", tries, free)
			}
			if tries++; tries <= 3 {
				return &fs.PathError{Op: "open", Path: "x", Err: syscall.EMFILE}
			}
			return test.last
		})
		if !errors.Is(err, test.want) || tries != 4 || len(spare) != full {
			t.Errorf("%v after %d tries, %d of %d held back", err, tries, len(spare), full)
		}
	}
	if err := WithSpareDescriptors(func() error {
		if len(spare) != full-releasedSpares {
			t.Errorf("%d of %d are held back meanwhile", len(spare), full)
		}
		return nil
	}); err != nil || len(spare) != full {
		t.Errorf("%v, %d of %d held back", err, len(spare), full)
	}
}
