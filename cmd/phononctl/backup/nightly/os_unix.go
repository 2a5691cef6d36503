//go:build linux || darwin || freebsd

package nightly

import (
	"os"
	"os/exec"
	"syscall"
)

// diskSpace returns the available and total bytes of f's file system, or zeros if they are unknown.
func diskSpace(f *os.File) (free, total uint64) {
	var s syscall.Statfs_t
	if syscall.Fstatfs(int(f.Fd()), &s) != nil {
		return 0, 0
	}
	return uint64(s.Bavail) * uint64(s.Bsize), s.Blocks * uint64(s.Bsize)
}

// killGroupOnCancel makes a timeout end the shell's children too.
func killGroupOnCancel(cmd *exec.Cmd) {
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
}
