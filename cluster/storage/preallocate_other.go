//go:build !linux

package storage

// fillHoles does nothing: allocating disk space in advance is implemented for Linux only.
func fillHoles(string) error { return nil }
