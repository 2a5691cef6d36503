package atomicfile

import (
	"errors"
	"os"
	"syscall"
	"time"
)

// spare holds some file descriptors back. The number of open files and connections of a process is
// limited. Clients, other nodes or other programs may take the last descriptor, and the node must still
// be able to open its own files. The limit belongs to the process, so the spare descriptors do, too.
var spare = make(chan *os.File, 16)

const (
	// openTimeout is how long [RetryOpen] goes on trying without a spare descriptor. A write of the log
	// opens up to two files, and after ten seconds the node stops because of a disk that seems to hang.
	// The shorter time here makes it report the real reason.
	openTimeout = 4 * time.Second
	retryDelay  = 10 * time.Millisecond
	// releasedSpares is how many descriptors [WithSpareDescriptors] frees: as many as a snapshot needs while it is closed, and
	// one more.
	releasedSpares = 4
)

// IsOutOfDescriptors reports whether an error means that the process or the system has too many open files.
func IsOutOfDescriptors(err error) bool {
	return errors.Is(err, syscall.EMFILE) || errors.Is(err, syscall.ENFILE)
}

// RetryOpen calls f, which opens a file. If there is no free descriptor, it frees a spare one and calls f
// again.
func RetryOpen(f func() error) error {
	defer refillSpares()
	for began := time.Now(); ; {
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

// WithSpareDescriptors frees some spare descriptors and calls f once. It is for functions that open files and cannot be
// called again. f may still fail, if another goroutine takes the descriptors.
func WithSpareDescriptors(f func() error) error {
	defer refillSpares()
	for range releasedSpares {
		releaseSpare()
	}
	return f()
}

// refillSpares opens spare descriptors until there are enough, or none is free.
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

// releaseSpare frees a spare descriptor. It returns false if there is none.
func releaseSpare() bool {
	select {
	case f := <-spare:
		return f.Close() == nil
	default:
		return false
	}
}
