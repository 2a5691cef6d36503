// Package collections generates commands under which hashes, lists, sets and sorted sets repeatedly outgrow the packed
// form and shrink back into it. The state machine's tests and the upgrade test run them. It sends nothing itself.
package collections

import (
	"fmt"
	"math/rand/v2"
	"strings"
)

// Kinds are the types that a workload uses. Each has the keys PREFIX+KIND+"0" and PREFIX+KIND+"1". The members of an
// intset are integers.
var Kinds = []string{"hash", "list", "set", "intset", "zset"}

// names is the number of different element names. A growing collection approaches it, far beyond what a pack holds.
const names = 256

// phaseCommands is the number of commands for which collections grow, or shrink.
const phaseCommands = 1000

// forms holds the commands of one kind. K is a key, N a name, V a value, S a score, I an index and C a cursor.
// Words before "..." are repeated, from the third on.
type forms struct{ grow, shrink, other string }

var setForms = forms{
	grow:   "SADD K N ...",
	shrink: "SREM K N ...;SPOP K 25",
	other: "SADD K N;SREM K N;SPOP K;SMOVE K K N;SMEMBERS K;SCARD K;SISMEMBER K N;SMISMEMBER K N ...;SUNION K K;SINTER K K;SDIFF K K;SINTERCARD 2 K K;" +
		"SUNIONSTORE K K K;SINTERSTORE K K K;SDIFFSTORE K K K;SRANDMEMBER K 5;SRANDMEMBER K -5;SSCAN K C COUNT 7;SORT K ALPHA",
}

var formsOf = map[string]forms{
	"hash": {
		"HSET K N V ...",
		"HDEL K N ...",
		"HSET K N V;HSETNX K N V;HDEL K N;HINCRBY K N 3;HGET K N;HMGET K N ...;HGETALL K;HKEYS K;HLEN K;HEXISTS K N;HSTRLEN K N;" +
			"HRANDFIELD K;HRANDFIELD K 40 WITHVALUES;HSCAN K 0;HSCAN K C COUNT 7",
	},
	"list": {
		"RPUSH K V ...;LPUSH K V ...",
		"LPOP K 19;RPOP K 19;LTRIM K 9 -9",
		"LPUSH K V;RPOP K;LSET K I V;LINDEX K I;LRANGE K I I;LRANGE K 0 -1;LLEN K;LREM K -2 V;LINSERT K AFTER V V;LPOS K V RANK -1 COUNT 3;" +
			"LMOVE K K LEFT RIGHT;RPOPLPUSH K K;LTRIM K 1 150",
	},
	"set":    setForms,
	"intset": setForms,
	"zset": {
		"ZADD K S N ...",
		"ZREM K N ...;ZPOPMIN K 9;ZPOPMAX K 9;ZREMRANGEBYRANK K 3 9",
		"ZADD K S N;ZADD K GT CH S N;ZINCRBY K S N;ZREM K N;ZSCORE K N;ZRANK K N;ZREVRANK K N;ZCARD K;ZCOUNT K S S;ZRANGE K 0 -1 WITHSCORES;ZREVRANGE K I I;" +
			"ZRANGEBYSCORE K S S;ZRANGESTORE K K 1 -2;ZUNIONSTORE K 2 K K AGGREGATE MAX;ZINTER 2 K K WITHSCORES;ZDIFF 2 K K;" +
			"ZRANDMEMBER K 5 WITHSCORES;ZSCAN K C COUNT 7",
	},
}

// anyKind holds the commands that apply to every kind.
const anyKind = "COPY K K REPLACE;PERSIST K;EXPIRE K 100000;DUMP K;MEMORY USAGE K;OBJECT ENCODING K"

// Workload is a deterministic sequence of commands.
type Workload struct {
	prefix string
	rnd    *rand.Rand
	n      int // commands so far
}

// New returns a workload whose keys start with prefix.
func New(prefix string, seed uint64) *Workload {
	return &Workload{prefix: prefix, rnd: rand.New(rand.NewPCG(seed, 0))}
}

// Next returns the next command.
func (w *Workload) Next() []string {
	kind := Kinds[w.rnd.IntN(len(Kinds))]
	f := formsOf[kind]
	choices := f.other
	switch n := w.rnd.IntN(20); {
	case n == 0:
		choices = anyKind
	case n > 8:
	case w.n/phaseCommands%2 == 0:
		choices = f.grow
	default:
		choices = f.shrink
	}
	w.n++
	words := strings.Fields(w.pick(strings.Split(choices, ";")...))
	if last := len(words) - 1; words[last] == "..." {
		repeated := strings.Join(words[2:last], " ") + " "
		most := 16
		if choices == f.shrink {
			most = 32 // many of the names are absent
		}
		words = append(words[:2], strings.Fields(strings.Repeat(repeated, 1+w.rnd.IntN(most)))...)
	}
	for i, word := range words {
		words[i] = w.argument(kind, word)
	}
	return words
}

func (w *Workload) pick(from ...string) string { return from[w.rnd.IntN(len(from))] }

func (w *Workload) argument(kind, word string) string {
	switch word {
	case "K":
		return fmt.Sprint(w.prefix, kind, w.rnd.IntN(2))
	case "N":
		return name(kind, w.rnd.IntN(names))
	case "V":
		if w.rnd.IntN(100) == 0 { // around the limits of a one-byte length and of a whole pack
			return strings.Repeat("v", []int{63, 64, 127, 128, 900, 2040, 2100}[w.rnd.IntN(7)])
		}
		return w.pick("", "0", "7", "a", "\x00\xff", "value")
	case "S":
		return w.pick("0", "1", "2", "2.5", "-3", "0.1", "1700000000123", "inf", "-inf", fmt.Sprint(w.rnd.IntN(100)))
	case "I":
		return fmt.Sprint(w.rnd.IntN(140) - 70)
	case "C":
		return fmt.Sprint(w.rnd.Uint64N(1 << 48))
	}
	return word
}

func name(kind string, i int) string {
	switch {
	case kind == "intset":
		return fmt.Sprint(i - names/2)
	case i == 0:
		return ""
	case i < 3:
		return strings.Repeat("n", 64*i+1)
	}
	return fmt.Sprint("n", i)
}
