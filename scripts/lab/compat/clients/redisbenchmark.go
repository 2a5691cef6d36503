package clients

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"strings"
)

// benchmarks are the names that redis-benchmark 7.0 prints for its default tests.
var benchmarks = []string{
	"PING_INLINE", "PING_MBULK", "SET", "GET", "INCR", "LPUSH", "RPUSH", "LPOP", "RPOP", "SADD", "HSET", "SPOP", "ZADD", "ZPOPMIN",
	"LPUSH (needed to benchmark LRANGE)", "LRANGE_100 (first 100 elements)", "LRANGE_300 (first 300 elements)",
	"LRANGE_500 (first 500 elements)", "LRANGE_600 (first 600 elements)", "MSET (10 keys)",
}

// rate matches the line with the result of a test.
var rate = regexp.MustCompile(`^(.*): ([\d.]+) requests per second`)

// redisBenchmark runs redis-benchmark with its default settings: every test must print a rate.
func redisBenchmark(ctx context.Context, r *report) error {
	var checks []check
	// Few requests, because a run has a dozen tests of writes, and must fit its timeout on a loaded machine.
	for _, args := range []string{"-n 300 -c 10", "-n 1600 -c 10 -P 16", "-n 300 -c 10 -r 1000 -d 100"} {
		checks = append(checks, check{
			name: args,
			run:  func(ctx context.Context) error { return r.benchmark(ctx, strings.Fields(args)) },
		})
	}
	return r.all(ctx, checks)
}

func (r *report) benchmark(ctx context.Context, args []string) error {
	cmd := r.tool(ctx, "redis-benchmark", append(args, "-q")...)
	out, err := cmd.CombinedOutput()
	if err != nil {
		return fmt.Errorf("%w\n%s", err, out)
	}
	var done []string
	for line := range strings.FieldsFuncSeq(string(out), func(c rune) bool { return c == '\r' || c == '\n' }) {
		line = strings.TrimSpace(line)
		switch m := rate.FindStringSubmatch(line); {
		case m != nil:
			done = append(done, m[1])
		case line != "" && !strings.Contains(line, "rps="): // lines with "rps=" only report progress
			return fmt.Errorf("unexpected output from redis-benchmark: %s", line)
		}
	}
	if !slices.Equal(done, benchmarks) {
		return fmt.Errorf("completed tests: %q, want %q", done, benchmarks)
	}
	return nil
}
