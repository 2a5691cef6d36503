//go:build unix && !linux

package main

import "syscall"

// tracksOrphans is false here: only the command itself, or its process group, can be signalled. Descendants with another
// process group run on after the lock is lost, so the resource that they write to must check the fencing token.
const tracksOrphans = false

func adoptOrphans()                              {}
func dieWithParent(*syscall.SysProcAttr)         {}
func rename(string)                              {}
func killOrphans() bool                          { return false }
func signalDescendants(syscall.Signal, int) bool { return false }
