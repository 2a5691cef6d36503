//go:build !linux

package proctest

import "syscall"

// endWithParent does nothing: other systems have no such function.
func endWithParent() *syscall.SysProcAttr { return nil }
