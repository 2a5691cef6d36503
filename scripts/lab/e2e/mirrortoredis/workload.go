package mirrortoredis

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"phonond/scripts/harness/proctest"
)

// writers are clients that send random writes through any reachable node.
type writers struct {
	nodes []*proctest.Node
	rate  int // total commands per second
	seed  uint64

	mu       sync.Mutex
	outcomes map[string]int // number of replies by error prefix, or "done"
	examples map[string]string
}

// clients is how many clients write at the same time.
const clients = 8

// The databases that clients write to (some mirrors omit the last one), and additional destination databases
// for MOVE and SWAPDB.
var (
	written = []int{0, 1, 5, 7}
	spare   = []int{2, 6}
)

// run writes until ctx ends.
func (w *writers) run(ctx context.Context) {
	w.outcomes = map[string]int{}
	w.examples = map[string]string{}
	var writing sync.WaitGroup
	for i := range clients {
		writing.Go(func() { w.write(ctx, rand.New(rand.NewPCG(w.seed, uint64(i)))) })
	}
	writing.Wait()
}

func (w *writers) write(ctx context.Context, r *rand.Rand) {
	var conn *proctest.Conn
	defer func() {
		if conn != nil {
			conn.Close()
		}
	}()
	due := time.Now()
	for ctx.Err() == nil {
		if conn == nil {
			var err error
			if conn, err = w.nodes[r.IntN(len(w.nodes))].Dial(); err != nil {
				conn = nil
				time.Sleep(50 * time.Millisecond) // the node is being restarted
				continue
			}
		}
		batch := change(r)
		commands := append([][]string{{"SELECT", one(r, written)}}, batch...)
		replies, err := conn.Pipe(commands)
		if err != nil {
			w.count("connection", err.Error())
			conn.Close()
			conn = nil
		}
		for i, v := range replies {
			word := "done"
			if v.IsError() {
				word, _, _ = strings.Cut(v.Str, " ")
			}
			if i > 0 {
				w.count(word, fmt.Sprintf("%.80q: %s", commands[i], v.Str))
			}
			if word == "WRONGTYPE" { // the key currently has another type
				conn.Do("DEL", commands[i][1])
			}
		}
		// Pace the writes. A client that falls more than a second behind does not catch up.
		due = due.Add(time.Duration(len(batch)) * clients * time.Second / time.Duration(w.rate))
		if late := time.Since(due); late > time.Second {
			due = time.Now()
		} else if late < 0 {
			time.Sleep(-late)
		}
	}
}

func (w *writers) count(outcome, example string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.outcomes[outcome]++
	w.examples[outcome] = example
}

// invalidReplies are the error prefixes that indicate a bug in the workload.
var invalidReplies = []string{"ERR", "CROSSSLOT"}

// invalidCommands returns an error if the workload has sent an invalid command.
func (w *writers) invalidCommands() error {
	for _, word := range invalidReplies {
		if n := w.outcomes[word]; n > 0 {
			return fmt.Errorf("the workload sent %d invalid commands, such as %s", n, w.examples[word])
		}
	}
	return nil
}

func (w *writers) String() string {
	var parts []string
	for _, outcome := range slices.Sorted(maps.Keys(w.outcomes)) {
		parts = append(parts, fmt.Sprintf("%d %s", w.outcomes[outcome], outcome))
	}
	return strings.Join(parts, ", ")
}

// one returns a random database.
func one(r *rand.Rand, from []int) string { return strconv.Itoa(from[r.IntN(len(from))]) }

// change returns a random pipeline of commands.
func change(r *rand.Rand) [][]string {
	switch n := r.IntN(10000); {
	case n < 2:
		return [][]string{{"FLUSHDB"}}
	case n < 4:
		return [][]string{{"SWAPDB", one(r, written), one(r, slices.Concat(written, spare))}}
	case n < 30:
		return large(r)
	case n < 300:
		return [][]string{bookkeeping[r.IntN(len(bookkeeping))]}
	case n < 320:
		return [][]string{{"SET", "nodot", "1"}} // all other keys have a dot
	case n < 1500:
		return related(r)
	}
	if r.IntN(3) == 0 {
		n := r.IntN(familySize)
		return [][]string{alter(r, kinds[n%len(kinds)], member(r.IntN(families), n))}
	}
	n := r.IntN(singles)
	return [][]string{alter(r, kinds[n%len(kinds)], single(n))}
}

// related returns a random multi-key command whose keys share a hash tag.
func related(r *rand.Rand) [][]string {
	f := r.IntN(families)
	first := r.IntN(familySize)
	a := member(f, first)
	b := member(f, (first+1+r.IntN(familySize-1))%familySize)
	switch r.IntN(6) {
	case 0, 1:
		// Guard RENAME with a script: it fails for a missing key, even inside EXEC.
		return [][]string{{"EVAL", "if redis.call('EXISTS', KEYS[1]) == 1 then redis.call('RENAME', KEYS[1], KEYS[2]) end", "2", a, b}}
	case 2:
		return [][]string{{"COPY", a, b, "REPLACE"}}
	case 3:
		return [][]string{{"MOVE", a, one(r, spare)}}
	case 4:
		return [][]string{
			{"MULTI"},
			{"DEL", a, b},
			{"HSET", a, "with", b},
			{"SET", b, blob(r, 20)},
			{"PEXPIRE", b, strconv.Itoa(1 + r.IntN(20000))},
			{"EXEC"},
		}
	}
	return [][]string{{
		"EVAL",
		"redis.call('DEL', KEYS[1], KEYS[2]) for i = 1, 20 do redis.call('ZADD', KEYS[1], i, ARGV[1] .. i) end redis.call('RPUSH', KEYS[2], ARGV[1])",
		"2", a, b, blob(r, 5),
	}}
}

// alter returns a random write for a key that usually has the type kind.
func alter(r *rand.Rand, kind, key string) []string {
	ttl := strconv.Itoa(1 + r.IntN(60000))
	switch r.IntN(20) {
	case 0:
		return []string{"DEL", key}
	case 1:
		return []string{"PEXPIRE", key, ttl}
	case 2:
		return []string{"PERSIST", key}
	case 3:
		return []string{"EXPIRE", key, "3600"}
	}
	element := blob(r, 1+r.IntN(3))
	number := strconv.Itoa(r.IntN(1000))
	var choices [][]string
	switch kind {
	case "string":
		choices = [][]string{
			{"SET", key, blob(r, r.IntN(300))},
			{"SET", key, number, "PX", ttl},
			{"APPEND", key, element},
			{"SETRANGE", key, number, element},
			{"SETBIT", key, number, "1"},
			{"SET", key, element, "KEEPTTL"},
			{"GETDEL", key},
		}
	case "list":
		choices = [][]string{
			{"RPUSH", key, element, number, ""}, {"LPUSH", key, element}, {"LPOP", key}, {"RPOP", key, "3"}, {"LTRIM", key, "0", "200"},
			{"LREM", key, "1", number}, {"LINSERT", key, "BEFORE", number, element},
		}
	case "set":
		choices = [][]string{{"SADD", key, element, number}, {"SADD", key, blob(r, 40)}, {"SREM", key, number}, {"SPOP", key}}
	case "hash":
		choices = [][]string{
			{"HSET", key, element, blob(r, 30), number, ""},
			{"HDEL", key, number},
			{"HINCRBY", key, "n" + number, "7"},
			{"HINCRBYFLOAT", key, "f" + number, "0.1"},
		}
	case "zset":
		choices = [][]string{
			{"ZADD", key, strconv.FormatFloat(r.NormFloat64()*1e3, 'g', -1, 64), element, "inf", number},
			{"ZINCRBY", key, "0.3", "m" + number},
			{"ZREM", key, number},
			{"ZPOPMIN", key},
			{"ZREMRANGEBYRANK", key, "200", "-1"},
		}
	}
	return choices[r.IntN(len(choices))]
}

// large returns a random write to a large value: a bulk insert, a small change, or a deletion.
func large(r *rand.Rand) [][]string {
	n := r.IntN(larges)
	hash := fmt.Sprintf("Large.hash.%d", n)
	text := fmt.Sprintf("Large.string.%d", n)
	list := fmt.Sprintf("Large.list.%d", n)
	from := r.IntN(20000)
	add := []string{"HSET", hash}
	push := []string{"RPUSH", list}
	for i := range 2000 {
		add, push = append(add, strconv.Itoa(from+i), blob(r, 10)), append(push, blob(r, 10))
	}
	choices := [][]string{
		add,
		add,
		{"HINCRBY", hash, "count", "1"},
		{"HDEL", hash, strconv.Itoa(from)},
		push,
		push,
		{"LPOP", list, "10"},
		{"LTRIM", list, "-10000", "-1"},
		{"SETRANGE", text, strconv.Itoa(1_500_000 + from), blob(r, 1000)},
		{"APPEND", text, blob(r, 100_000)},
		{"DEL", hash},
		{"DEL", text},
		{"DEL", list},
	}
	return [][]string{choices[r.IntN(len(choices))]}
}
