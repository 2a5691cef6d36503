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

// history tells whether a server's data has been replaced between two readings of one run.
type history struct {
	replicationID string // changes when the server becomes a replica or a master
	commands      uint64 // falls when CONFIG RESETSTAT clears the counters
}

// continues reports whether h follows an earlier reading without such a break.
func (h history) continues(earlier history) bool {
	return h.replicationID == earlier.replicationID && h.commands >= earlier.commands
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

// onlyFlushedDBSince reports whether calls of FLUSHDB are the only difference from an earlier reading.
func (s server) onlyFlushedDBSince(earlier server) bool {
	flushed := s.flushDB > earlier.flushDB
	earlier.flushDB = s.flushDB
	return flushed && s == earlier
}

// readServer updates the counters of conn.server, and conn.history.
func (conn *connection) readServer(ctx context.Context) error {
	if conn.server.runID == "" {
		return nil
	}
	p := conn.redis.Pipeline()
	stats, calls, replication := p.Info(ctx, "stats"), p.Info(ctx, "commandstats"), p.Info(ctx, "replication")
	// A server that lacks a section counts nothing.
	if _, err := p.Exec(ctx); err != nil && !externalredis.IsReply(err) {
		return err
	}
	counts := externalredis.Info(stats.Val())
	conn.history.replicationID = externalredis.Info(replication.Val())["master_replid"]
	conn.history.commands, _ = strconv.ParseUint(counts["total_commands_processed"], 10, 64)
	conn.server.evictions, _ = strconv.ParseUint(counts["evicted_keys"], 10, 64)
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
