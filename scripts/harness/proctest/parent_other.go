//go:build !linux

package proctest

import "syscall"

// endWithParent returns nil: only Linux can kill a process when its parent exits.
func endWithParent() *syscall.SysProcAttr { return nil }
