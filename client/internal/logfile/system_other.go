//go:build !linux && !darwin

package logfile

import (
	"os"
	"time"
)

// This system is not asked when a file was created, or where it has holes.

func birthTime(file) time.Time { return time.Time{} }

func holeSize(*os.File, int64) int64 { return 0 }
