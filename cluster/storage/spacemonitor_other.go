//go:build !linux

package storage

import (
	"errors"
	"os"
)

// StatDisk is not supported here, so the disk is not watched.
func StatDisk(string) (free, total uint64, err error) { return 0, 0, errors.ErrUnsupported }

func allocate(f *os.File, n int64) error { return fill(f, n) }
