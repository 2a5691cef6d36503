//go:build !linux

package storage

import (
	"errors"
	"os"
)

// StatDisk is unsupported on this platform, so free space is not monitored.
func StatDisk(string) (free, total uint64, err error) { return 0, 0, errors.ErrUnsupported }

func allocate(f *os.File, n int64) error { return fill(f, n) }

// fillHoles does nothing: preallocation is implemented only on Linux.
func fillHoles(string) error { return nil }
