//go:build linux

package main

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"

	"phonond/scripts/harness/respclient"
)

// request is one or more encoded commands, and the expected prefix of each reply.
type request struct {
	bytes   []byte
	replies []string
}

func newRequest(reply string, args ...string) request {
	return request{bytes: respclient.AppendCommand(nil, args...), replies: []string{reply}}
}

// pipelined returns a workload that sends 100 operations of w at once.
func pipelined(w work) work {
	return func(client int) []request {
		var all request
		for range 100 {
			for _, r := range w(client) {
				all.bytes, all.replies = append(all.bytes, r.bytes...), append(all.replies, r.replies...)
			}
		}
		return []request{all}
	}
}

// keys is how many keys INCR and GET use.
const keys = 100_000

// work returns the sequence of requests that makes up one operation of a client.
type work func(client int) []request

func incr(int) []request { return []request{newRequest(":", "INCR", someKey("n"))} }
func get(int) []request  { return []request{newRequest("$", "GET", someKey("n"))} }

// workloads are the workloads that use the Redis protocol.
var workloads = map[string]work{
	// Each client acquires and releases its own lock, as Redis lock libraries do.
	"pair": func(client int) []request {
		key, token := fmt.Sprint("lock:", client), fmt.Sprint("token-", client)
		return []request{
			newRequest("+OK", "SET", key, token, "NX", "PX", "30000"),
			newRequest(":1", "EVALSHA", releaseSHA, "1", key, token),
		}
	},
	"incr":   incr,
	"incrs":  pipelined(incr),
	"set":    func(int) []request { return []request{newRequest("+OK", "SET", someKey("s"), "0123456789abcdef")} },
	"get":    get,
	"gets":   pipelined(get),
	"script": func(int) []request { return []request{newRequest(":", "EVALSHA", smallScriptSHA, "1", someKey("n"))} },
	// The commands with which a phonon client takes a reference, lists all references, and drops its own.
	"cycle": func(client int) []request {
		key, process := fmt.Sprint("nodelist:", client), fmt.Sprint("process-", client)
		return []request{
			newRequest(":1", "HSET", key, process, "1"),
			newRequest("*2", "HGETALL", key),
			newRequest(":1", "HDEL", key, process),
			newRequest(":0", "HLEN", key),
		}
	},
}

// customWorkloads are the workloads that print their own kind of table.
var customWorkloads = map[string]func(s *servers, ctx context.Context, o options) error{
	contended:       (*servers).compareLocks,
	killing:         (*servers).compareKills,
	memory:          (*servers).compareMemory,
	snapshots:       (*servers).compareSnapshots,
	regions:         (*servers).compareRegions,
	flushing:        (*servers).compareFlushes,
	everywhere:      (*servers).compareEverywhere,
	wan:             (*servers).compareWAN,
	newKeys:         (*servers).compareNewKeys,
	zipf:            (*servers).compareZipf,
	aggregating:     (*servers).compareAggregators,
	ceiling:         (*servers).compareCeilings,
	shapes:          (*servers).compareShapes,
	peak:            (*servers).comparePeaks,
	raftLimit:       (*servers).compareToLimit,
	largeHash:       hashes.compare,
	largeAggregator: aggregators.compare,
	largeSet:        sets.compare,
	largeSortedSet:  sortedSets.compare,
}

// workloadNames returns the names that -work accepts, without [tlsPrefix].
func workloadNames() []string {
	return append(slices.Sorted(maps.Keys(workloads)), slices.Sorted(maps.Keys(customWorkloads))...)
}

func someKey(prefix string) string { return fmt.Sprint(prefix, rand.IntN(keys)) }

// variants is how many operations each client encodes in advance, to keep that work out of the measurement.
const variants = 200

func (w work) prepare(client int) (all []request, each int) {
	for range variants {
		requests := w(client)
		all, each = append(all, requests...), len(requests)
	}
	return all, each
}

// replyLength returns the length of the first reply in b, 0 if its end has not arrived.
func replyLength(b []byte) int {
	end := 0
	for left := 1; left > 0; left-- {
		at := end
		for end < len(b) && b[end] != '\n' {
			end++
		}
		if end == len(b) {
			return 0
		}
		end++
		switch n := lineNumber(b[at:end]); b[at] {
		case '*':
			left += max(n, 0)
		case '$':
			if n >= 0 {
				end += n + 2
			}
		}
		if end > len(b) {
			return 0
		}
	}
	return end
}

// lineNumber returns the number in a line such as "$12\r\n".
func lineNumber(line []byte) (n int) {
	if len(line) > 1 && line[1] == '-' {
		return -1
	}
	for _, c := range line[1:] {
		if c >= '0' && c <= '9' {
			n = 10*n + int(c-'0')
		}
	}
	return n
}
