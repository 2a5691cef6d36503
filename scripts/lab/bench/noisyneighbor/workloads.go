//go:build unix

package noisyneighbor

import (
	"strconv"
	"strings"
	"time"
)

// work is an expensive operation of one client.
type work struct {
	name        string
	phonondOnly bool // true if Redis cannot run the workload
	prepare     func(w *worker) error
	do          func(w *worker) error
}

// command returns a workload of one command.
func command(args ...string) work {
	return work{name: strings.Join(args, " "), do: func(w *worker) error { return w.run(args...) }}
}

// named returns w with a name and a setup function.
func (w work) named(name string, prepare func(w *worker) error) work {
	w.name = name
	w.prepare = prepare
	return w
}

// onlyPhonond marks a workload that Redis cannot run.
func (w work) onlyPhonond() work {
	w.phonondOnly = true
	return w
}

// The sizes of large writes.
const (
	largeValue = 16 << 20
	manyCalls  = 100_000
)

var workloads = []work{
	{name: "nothing", do: func(*worker) error { return nil }},
	command("KEYS", "*"),
	command("SCAN", "0", "COUNT", "1000000"),
	command("SMEMBERS", "{big}set"),
	command("HGETALL", "{big}hash"),
	command("LRANGE", "{big}list", "0", "-1"),
	command("SORT", "{big}set", "ALPHA", "LIMIT", "0", "10"),
	command("SUNION", "{big}set", "{big}other"),
	command("INFO"),
	command("LOCK.LIST", "0", "COUNT", "100000", "MATCH", "*").onlyPhonond(),
	command("PHONON.STATUS").onlyPhonond(),
	command("PHONON.REGIONS").onlyPhonond(),
	command("SET", "large", strings.Repeat("x", largeValue)).named("SET of 16 MiB", nil),
	command("DEL", "{big}copy").named("DEL of a large set", copySet),
	command("RENAME", "{big}copy", "{big}renamed").named("RENAME of a large set", copySet),
	command("SUNIONSTORE", "{big}union", "{big}set", "{big}other"),
	{
		name: "ZADD with 100,000 members",
		do: func(w *worker) error {
			args := []string{"ZADD", "{big}zset"}
			for i := range manyCalls {
				args = append(args, strconv.Itoa(i), "member:"+strconv.Itoa(i))
			}
			return w.run(args...)
		},
	},
	{name: "MULTI with 100,000 commands", do: transaction},
	command("EVAL", "for i = 1, 10000 do redis.call('INCR', KEYS[1] .. i) end", "1", "{big}n").
		named("a script that changes 10,000 keys", nil),
	{
		name: "LRANGE for a client that reads late",
		do: func(w *worker) error {
			if err := w.Send("LRANGE", "{big}list", "0", "-1"); err != nil {
				return err
			}
			time.Sleep(2 * time.Second)
			return failure(w.Wait(w.ctx))
		},
	},
	sessionEnd(byClose, 1, 10_000),
	sessionEnd(byClose, 1, 100_000),
	sessionEnd(byConnection, 1, 100_000),
	sessionEnd(byExpiry, 1, 100_000),
	sessionEnd(byConnection, 200, 500),
	command("FLUSHALL"),
}

func copySet(w *worker) error { return w.run("COPY", "{big}set", "{big}copy", "REPLACE") }

func transaction(w *worker) error {
	if err := w.run("MULTI"); err != nil {
		return err
	}
	if err := w.Bulk(manyCalls, func(i int) []string {
		return []string{"SET", "{big}call:" + strconv.Itoa(i), "x"}
	}); err != nil {
		return err
	}
	return w.run("EXEC")
}
