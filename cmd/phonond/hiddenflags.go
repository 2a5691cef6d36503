package main

import (
	"errors"
	"os"
	"runtime/pprof"
	"strings"
	"sync"
	"time"
)

// cutHiddenFlag removes --NAME FILE from the arguments and returns FILE. It is for flags that are no settings of a node and
// that --help does not list, such as --cpuprofile.
func cutHiddenFlag(args []string, name string) (rest []string, file string) {
	for i := 0; i < len(args); i++ {
		flag, value, inOne := strings.Cut(args[i], "=")
		switch {
		case flag != "--"+name && flag != "-"+name:
			rest = append(rest, args[i])
		case inOne:
			file = value
		case i+1 < len(args):
			i++
			file = args[i]
		}
	}
	return rest, file
}

// profile writes a CPU profile to file until stop is called. With an empty name it does nothing.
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

// wallFileInterval is how often the file of --wall-file is read again.
const wallFileInterval = time.Second

// wall returns a wall clock that is shifted by the duration in the file, such as +1h. The file is read once a second.
// While it cannot be read or has no valid duration, the last shift stays. An empty name stands for the real clock.
//
// --wall-file FILE is for tests, which cannot change the clock of a single process. It is no setting of a node, and --help does not list
// it.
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
