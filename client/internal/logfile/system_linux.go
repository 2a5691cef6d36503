package logfile

import (
	"time"

	"golang.org/x/sys/unix"
)

// birthTime returns when a file was created, or zero if that is unknown.
func birthTime(f file) time.Time {
	var status unix.Statx_t
	if err := unix.Statx(unix.AT_FDCWD, f.path, 0, unix.STATX_BTIME, &status); err != nil ||
		status.Mask&unix.STATX_BTIME == 0 {
		return time.Time{}
	}
	return time.Unix(status.Btime.Sec, int64(status.Btime.Nsec))
}
