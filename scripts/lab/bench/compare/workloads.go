//go:build linux

package main

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"strconv"

	"phonond/scripts/harness/respclient"
)

// request is an encoded command and the expected prefix of its reply.
type request struct {
	bytes []byte
	reply string
	// build, if set, encodes the command at run time, given the reply to the client's previous request.
	build func(before []byte) []byte
}

func newRequest(reply string, args ...string) request {
	return request{bytes: respclient.AppendCommand(nil, args...), reply: reply}
}

// keys is how many keys INCR and GET use.
const keys = 100_000

// work returns the sequence of requests that makes up one operation of a client.
type work func(client int) []request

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
	"incr":   func(int) []request { return []request{newRequest(":", "INCR", someKey("n"))} },
	"set":    func(int) []request { return []request{newRequest("+OK", "SET", someKey("s"), "0123456789abcdef")} },
	"get":    func(int) []request { return []request{newRequest("$", "GET", someKey("n"))} },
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
	// Each client has a stream of its own.
	streamAdd: func(client int) []request { return []request{addEntry(fmt.Sprint("events:", client))} },
	// All clients consume from one group, and add an entry before they read one. So a read always finds an
	// entry, and both servers do the same work per entry.
	streamGroup: func(client int) []request {
		return []request{
			addEntry(jobs),
			newRequest("*1", "XREADGROUP", "GROUP", workersGroup, fmt.Sprint("worker-", client), "COUNT", "1", "STREAMS", jobs, ">"),
			{reply: ":1", build: func(entry []byte) []byte {
				return respclient.AppendCommand(nil, "XACK", jobs, workersGroup, entryID(entry))
			}},
		}
	},
	// The elements are spread over as many keys as in the INCR workload, so each HyperLogLog stays small and
	// nearly every PFADD changes it. A PFADD that changes nothing would measure only a read.
	sketchAdd: func(int) []request {
		return []request{{reply: ":", build: func([]byte) []byte {
			return respclient.AppendCommand(nil, "PFADD", someKey("visitors"), strconv.FormatUint(rand.Uint64(), 36))
		}}}
	},
}

// The workloads that are not in the default run. Run them together with "incr".
const (
	streamAdd   = "xadd"
	streamGroup = "xreadgroup"
	sketchAdd   = "pfadd"
)

// Names of the stream and the consumer group in the workload [streamGroup].
const (
	jobs         = "jobs"
	workersGroup = "workers"
)

// addEntry adds a small entry to a stream, which keeps about the last thousand.
func addEntry(stream string) request {
	return newRequest("$", "XADD", stream, "MAXLEN", "~", "1000", "*", "job", "0123456789abcdef")
}

// entryID returns the id in a reply to XREADGROUP that has one entry of one stream.
func entryID(reply []byte) string {
	// Seven lines precede the entry ID: *1, *2, the stream name's length, the name, *1, *2, the ID's length.
	const before = 7
	lines := bytes.SplitN(reply, []byte("\r\n"), before+2)
	if len(lines) <= before {
		return ""
	}
	return string(lines[before])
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
