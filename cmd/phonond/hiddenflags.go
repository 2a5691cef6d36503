package main

import (
	"errors"
	"os"
	"runtime/pprof"
	"strings"
	"sync"
	"time"
)

// profile writes a CPU profile to file until stop is called. It does nothing if file is empty.
func profile(file string) (stop func() error, err error) {
	if file == "" {
		return func() error { return nil }, nil
	}
	f, err := os.Create(file)
	if err != nil {
		return nil, err
	}
	if err := pprof.StartCPUProfile(f); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return func() error {
		pprof.StopCPUProfile()
		return f.Close()
	}, nil
}

// wallFileInterval is how often the file named by --wall-file is reread.
const wallFileInterval = time.Second

// wall returns a wall clock shifted by the duration in file, such as +1h. If the file is unreadable or invalid,
// the last offset stays. An empty name selects the real clock.
//
// The hidden flag --wall-file exists because tests cannot change the system clock for a single process.
func wall(file string) func() time.Time {
	if file == "" {
		return time.Now
	}
	var mu sync.Mutex
	var read time.Time
	var off time.Duration
	return func() time.Time {
		mu.Lock()
		defer mu.Unlock()
		now := time.Now()
		if read.IsZero() || now.Sub(read) >= wallFileInterval {
			read = now
			if b, err := os.ReadFile(file); err == nil {
				if d, err := time.ParseDuration(strings.TrimSpace(string(b))); err == nil {
					off = d
				}
			}
		}
		return now.Add(off)
	}
}
