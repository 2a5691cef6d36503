//go:build !linux

package clock

import "time"

var started = time.Now()

// Uptime returns the time since the process was started. It may stop while the machine sleeps.
func Uptime() time.Duration { return time.Since(started) }
