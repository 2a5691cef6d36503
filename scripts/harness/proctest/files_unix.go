//go:build unix

package proctest

import (
	"fmt"
	"syscall"
)

// RaiseFileLimit raises the limit on open files to at least n, for this process and its children.
func RaiseFileLimit(n uint64) error {
	var r syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &r); err != nil {
		return err
	}
	r.Cur = max(r.Cur, n)
	r.Max = max(r.Max, n)
	if err := syscall.Setrlimit(syscall.RLIMIT_NOFILE, &r); err != nil {
		return fmt.Errorf("raise the limit on open files (ulimit -n) to %d: %w", n, err)
	}
	return nil
}
