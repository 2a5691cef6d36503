package mirrortoredis

import (
	"context"
	"fmt"
	"strconv"
	"strings"

	"phonond/redisproto/externalredis"
)

// server identifies one run of a Redis process, and counts the events by which it loses keys without a trace in the
// cursor. The mirror never flushes or swaps a database itself. It is zero if the target does not permit INFO.
type server struct {
	runID     string
	flushAll  uint64 // calls of FLUSHALL
	flushDB   uint64 // calls of FLUSHDB
	swapDB    uint64 // calls of SWAPDB
	evictions uint64
}

func (s server) String() string {
	if s.runID == "" {
		return ""
	}
	return fmt.Sprint(s.runID, " ", s.flushAll, s.flushDB, s.swapDB, s.evictions)
}

// parseServer parses [server.String]. Any other text is the zero value.
func parseServer(text string) (s server) {
	if _, err := fmt.Sscan(text, &s.runID, &s.flushAll, &s.flushDB, &s.swapDB, &s.evictions); err != nil {
		return server{}
	}
	return s
}

// sameRun reports whether s and o are known to describe one run of one process.
func (s server) sameRun(o server) bool { return s.runID != "" && s.runID == o.runID }

// swappedSince reports whether databases were swapped since an earlier reading.
func (s server) swappedSince(earlier server) bool {
	return s.sameRun(earlier) && s.swapDB > earlier.swapDB
}

// onlyEvictedSince reports whether evictions are the only difference from an earlier reading.
func (s server) onlyEvictedSince(earlier server) bool {
	evicted := s.evictions > earlier.evictions
	earlier.evictions = s.evictions
	return evicted && s == earlier
}

// readServer updates the counters of conn.server.
func (conn *connection) readServer(ctx context.Context) error {
	if conn.server.runID == "" {
		return nil
	}
	p := conn.redis.Pipeline()
	stats, calls := p.Info(ctx, "stats"), p.Info(ctx, "commandstats")
	// A server that lacks a section counts nothing.
	if _, err := p.Exec(ctx); err != nil && !externalredis.IsReply(err) {
		return err
	}
	conn.server.evictions, _ = strconv.ParseUint(externalredis.Info(stats.Val())["evicted_keys"], 10, 64)
	conn.server.flushAll = callsOf(calls.Val(), "flushall")
	conn.server.flushDB = callsOf(calls.Val(), "flushdb")
	conn.server.swapDB = callsOf(calls.Val(), "swapdb")
	return nil
}

// callsOf returns how often a command was called, according to INFO commandstats.
func callsOf(stats, name string) (calls uint64) {
	if _, rest, found := strings.Cut(stats, "cmdstat_"+name+":calls="); found {
		count, _, _ := strings.Cut(rest, ",")
		calls, _ = strconv.ParseUint(count, 10, 64)
	}
	return calls
}
