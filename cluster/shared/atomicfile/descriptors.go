package atomicfile

import (
	"errors"
	"os"
	"syscall"
	"time"
)

// spare is a reserve of open file descriptors. Clients, peers or other processes may exhaust the descriptor
// limit, and the node must still be able to open its own files. It is global because the limit is per process.
var spare = make(chan *os.File, 16)

const (
	// openTimeout is how long [RetryOpen] keeps retrying once the reserve is empty. A log write opens up to two
	// files, and after ten seconds the node reports a hung disk. Giving up sooner reports the real cause.
	openTimeout = 4 * time.Second
	retryDelay  = 10 * time.Millisecond
	// releasedSpares is how many descriptors [WithSpareDescriptors] releases: one more than closing a snapshot
	// needs.
	releasedSpares = 4
)

// IsOutOfDescriptors reports whether an error means that the process or the system has too many open files.
func IsOutOfDescriptors(err error) bool {
	return errors.Is(err, syscall.EMFILE) || errors.Is(err, syscall.ENFILE)
}

// RetryOpen calls f, which opens a file. While f fails for lack of descriptors, RetryOpen releases a spare one
// and retries.
func RetryOpen(f func() error) error {
	defer refillSpares()
	began := time.Now()
	for {
		err := f()
		if !IsOutOfDescriptors(err) {
			return err
		}
		if !releaseSpare() {
			if time.Since(began) > openTimeout {
				return err
			}
			time.Sleep(retryDelay)
		}
	}
}

// Open is [RetryOpen] for a function that returns the opened file.
func Open[T any](open func() (T, error)) (opened T, err error) {
	err = RetryOpen(func() (err error) {
		opened, err = open()
		return err
	})
	return opened, err
}

// WithSpareDescriptors releases some spare descriptors and calls f once. It is for functions that open files
// but cannot be retried. f can still fail if another goroutine takes the descriptors first.
func WithSpareDescriptors(f func() error) error {
	defer refillSpares()
	for range releasedSpares {
		releaseSpare()
	}
	return f()
}

// refillSpares opens descriptors until the reserve is full or the limit is reached.
func refillSpares() {
	for len(spare) < cap(spare) {
		f, err := os.Open(os.DevNull)
		if err != nil {
			return
		}
		select {
		case spare <- f:
		default:
			f.Close()
		}
	}
}

// releaseSpare closes one spare descriptor. It returns false if the reserve is empty.
func releaseSpare() bool {
	select {
	case f := <-spare:
		return f.Close() == nil
	default:
		return false
	}
}
