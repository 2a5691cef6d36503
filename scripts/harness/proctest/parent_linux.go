package proctest

import "syscall"

// killWithParent makes the kernel kill a process when its parent exits.
func killWithParent() *syscall.SysProcAttr {
	return &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
}
