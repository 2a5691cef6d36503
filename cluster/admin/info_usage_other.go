//go:build !linux

package admin

import "time"

// processUsage is what the process uses of its machine.
type processUsage struct {
	resident, machine int64 // bytes; 0 if unknown
	system, user      time.Duration
}

func readUsage() processUsage { return processUsage{} }
