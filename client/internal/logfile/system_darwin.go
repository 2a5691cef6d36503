package logfile

import (
	"syscall"
	"time"
)

// birthTime returns when a file was created.
func birthTime(f file) time.Time {
	return time.Unix(f.info.Sys().(*syscall.Stat_t).Birthtimespec.Unix())
}
