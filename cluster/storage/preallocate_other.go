//go:build !linux

package storage

// fillHoles does nothing: preallocation is implemented only on Linux.
func fillHoles(string) error { return nil }
