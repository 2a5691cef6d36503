//go:build linux || darwin

package logfile

import (
	"errors"
	"os"

	"golang.org/x/sys/unix"
)

// holeSize returns how many of a file's first bytes are known to be zeros, without reading them.
func holeSize(stream *os.File, size int64) int64 {
	offset, err := stream.Seek(0, unix.SEEK_DATA) // 0 if it fails
	if errors.Is(err, unix.ENXIO) {
		return size
	}
	return min(offset, size)
}
