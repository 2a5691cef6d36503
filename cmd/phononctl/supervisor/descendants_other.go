//go:build unix && !linux

package supervisor

import "syscall"

// tracksOrphans is false here: only the command and its process group can be signaled. Descendants in other
// process groups keep running after the lock is lost, so the protected resource must check the fencing token.
const tracksOrphans = false

func adoptOrphans()                              {}
func dieWithParent(*syscall.SysProcAttr)         {}
func rename(string)                              {}
func killOrphans() bool                          { return false }
func sessionDescendants() []descendant           { return nil }
func signalDescendants(syscall.Signal, int) bool { return false }
