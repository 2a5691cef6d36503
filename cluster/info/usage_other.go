//go:build !linux

package info

func readUsage() processUsage { return processUsage{} }
