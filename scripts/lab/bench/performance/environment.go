//go:build unix

package performance

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"runtime"
	"time"

	"phonond/scripts/harness/proctest"
)

// environment describes which phonond is measured, and where.
type environment struct{ version, machine string }

func describeEnvironment(ctx context.Context) (environment, error) {
	phonond, err1 := findInOutput(ctx, `phonond (\S+)`, "bin/phonond", "version")
	redis, err2 := findInOutput(ctx, `v=(\S+)`, "redis-server", "--version")
	// The benchmark embeds etcd, so its module determines the version.
	etcd, err3 := findInOutput(ctx, `etcd/server/v3 v(\S+)`, "cat", "scripts/lab/bench/compare/go.mod")
	fsync, err4 := medianFsync()
	machine := fmt.Sprintf("%d cores, %s/%s, %.2f ms per fsync, %s, redis-server %s, etcd %s.",
		runtime.NumCPU(), runtime.GOOS, runtime.GOARCH, fsync.Seconds()*1000, runtime.Version(), redis, etcd)
	return environment{version: phonond, machine: machine}, errors.Join(err1, err2, err3, err4)
}

// findInOutput runs a program, and returns what the pattern's first group matches in its output.
func findInOutput(ctx context.Context, pattern, program string, args ...string) (string, error) {
	cmd := exec.CommandContext(ctx, program, args...)
	output, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("%v: %w", cmd, err)
	}
	match := regexp.MustCompile(pattern).FindSubmatch(output)
	if match == nil {
		return "", fmt.Errorf("%v: the output does not match %s", cmd, pattern)
	}
	return string(match[1]), nil
}

// medianFsync times small appends in the directory where the benchmarks keep their data.
func medianFsync() (time.Duration, error) {
	f, err := os.CreateTemp("", "phonond-fsync-")
	if err != nil {
		return 0, err
	}
	defer os.Remove(f.Name())
	defer f.Close()
	times := make([]time.Duration, 200)
	for i := range times {
		if _, err := f.Write(make([]byte, 128)); err != nil {
			return 0, err
		}
		began := time.Now()
		if err := f.Sync(); err != nil {
			return 0, err
		}
		times[i] = time.Since(began)
	}
	return proctest.Quantile(times, 0.5), nil
}
