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
	// patience is how long [Opening] goes on trying without a spare descriptor. A write of the log
	// opens up to two files, and after ten seconds the node stops because of a disk that seems to hang.
	// The shorter time here makes it report the real reason.
	patience = 4 * time.Second
	pause    = 10 * time.Millisecond
	// lent is how many descriptors [Lend] frees: as many as a snapshot needs while it is closed, and
	// one more.
	lent = 4
)

// NoDescriptor reports whether an error means that the process or the system has too many open files.
func NoDescriptor(err error) bool {
	return errors.Is(err, syscall.EMFILE) || errors.Is(err, syscall.ENFILE)
}

// Opening calls f, which opens a file. If there is no free descriptor, it frees a spare one and calls f
// again.
func Opening(f func() error) error {
	defer holdBack()
	for began := time.Now(); ; {
		err := f()
		if !NoDescriptor(err) {
			return err
		}
		if !giveUp() {
			if time.Since(began) > patience {
				return err
			}
			time.Sleep(pause)
		}
	}
}

// Open is [Opening] for a function that returns the opened file.
func Open[T any](open func() (T, error)) (opened T, err error) {
	err = Opening(func() (err error) {
		opened, err = open()
		return err
	})
	return opened, err
}

// Lend frees some spare descriptors and calls f once. It is for functions that open files and cannot be
// called again. f may still fail, if another goroutine takes the descriptors.
func Lend(f func() error) error {
	defer holdBack()
	for range lent {
		giveUp()
	}
	return f()
}

// holdBack opens spare descriptors until there are enough, or none is free.
func holdBack() {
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

// giveUp frees a spare descriptor. It returns false if there is none.
func giveUp() bool {
	select {
	case f := <-spare:
		return f.Close() == nil
	default:
		return false
	}
}
