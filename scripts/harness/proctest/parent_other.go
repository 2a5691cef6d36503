//go:build !linux

package proctest

import "syscall"

// killWithParent returns nil: only Linux can kill a process when its parent exits.
func killWithParent() *syscall.SysProcAttr { return nil }
