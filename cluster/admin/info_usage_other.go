//go:build !linux

package admin

import "time"

// processUsage holds the process's memory and CPU usage.
type processUsage struct {
	resident, machine int64 // bytes; 0 if unknown
	system, user      time.Duration
}

func readUsage() processUsage { return processUsage{} }
