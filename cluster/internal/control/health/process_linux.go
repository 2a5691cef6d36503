package health

import (
	"bytes"
	"os"
	"strconv"
	"syscall"
	"time"
)

// ReadProcess measures this process.
func ReadProcess() (u Process) {
	if text, err := os.ReadFile("/proc/self/statm"); err == nil {
		if fields := bytes.Fields(text); len(fields) > 1 {
			pages, _ := strconv.ParseInt(string(fields[1]), 10, 64)
			u.Resident = pages * int64(os.Getpagesize())
		}
	}
	var info syscall.Sysinfo_t
	if syscall.Sysinfo(&info) == nil {
		u.Machine = int64(info.Totalram) * int64(info.Unit)
	}
	var r syscall.Rusage
	if syscall.Getrusage(syscall.RUSAGE_SELF, &r) == nil {
		u.System = time.Duration(r.Stime.Nano())
		u.User = time.Duration(r.Utime.Nano())
	}
	return u
}
