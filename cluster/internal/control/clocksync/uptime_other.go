//go:build !linux

package clocksync

import "time"

var started = time.Now()

// Uptime returns the time since the process started. It may not advance while the machine is suspended.
func Uptime() time.Duration { return time.Since(started) }
