//go:build !linux

package health

// ReadProcess measures this process, on Linux only.
func ReadProcess() Process { return Process{} }
