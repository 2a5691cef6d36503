package history

import (
	"fmt"
	"math"
	"slices"
	"strconv"
	"time"

	"phonond/redisproto/resp"
)

// value returns a unique value, so that a read identifies the write it observed.
func (c *KVClient) value() string {
	c.writes++
	return fmt.Sprintf("c%d-%d", c.number, c.writes)
}

// pick returns one of commands at random.
func (c *KVClient) pick(commands ...[]string) []string {
	return commands[c.rng.IntN(len(commands))]
}

// small returns one of a few field or member names, so that clients collide.
func (c *KVClient) small(prefix string) string { return prefix + strconv.Itoa(c.rng.IntN(4)) }

// amount returns an increment for INCRBY and similar commands.
func (c *KVClient) amount() string { return strconv.Itoa(1 + c.rng.IntN(9)) }

func cmd(args ...string) []string { return args }

// command returns a random command for k. A third to a half are reads, because only reads expose anomalies.
func (c *KVClient) command(k *key) []string {
	name := k.name
	switch k.kind {
	case Register:
		return c.register(name)
	case Counter:
		return c.pick(
			cmd("INCR", name), cmd("INCR", name), cmd("INCR", name), cmd("DECR", name),
			cmd("INCRBY", name, c.amount()), cmd("DECRBY", name, c.amount()),
			cmd("GET", name), cmd("GET", name), cmd("GET", name),
		)
	case Hash:
		return c.pick(
			cmd("HSET", name, c.small("f"), c.value()), cmd("HSET", name, "f0", c.value(), "f1", c.value()),
			cmd("HSETNX", name, c.small("f"), c.value()), cmd("HDEL", name, c.small("f")),
			cmd("HINCRBY", name, "n", c.amount()), cmd("HINCRBY", name, "n", "-1"),
			cmd("HGET", name, c.small("f")), cmd("HGET", name, "n"), cmd("HGETALL", name), cmd("HGETALL", name),
		)
	case List:
		return c.pick(
			cmd("RPUSH", name, c.value()), cmd("RPUSH", name, c.value(), c.value()), cmd("LPUSH", name, c.value()),
			cmd("LPOP", name), cmd("LPOP", name), cmd("RPOP", name),
			cmd("LRANGE", name, "0", "-1"), cmd("LRANGE", name, "0", "-1"), cmd("LLEN", name),
		)
	case Set:
		return c.pick(
			cmd("SADD", name, c.small("m")), cmd("SADD", name, c.small("m"), c.small("m")), cmd("SADD", name, c.value()),
			cmd("SREM", name, c.small("m")), cmd("SREM", name, c.small("m")),
			cmd("SISMEMBER", name, c.small("m")), cmd("SCARD", name), cmd("SMEMBERS", name), cmd("SMEMBERS", name),
		)
	case SortedSet:
		return c.pick(
			cmd("ZADD", name, c.amount(), c.small("m")), cmd("ZADD", name, c.amount(), c.value()),
			cmd("ZINCRBY", name, c.amount(), c.small("m")), cmd("ZREM", name, c.small("m")),
			cmd("ZSCORE", name, c.small("m")), cmd("ZRANGE", name, "0", "-1", "WITHSCORES"), cmd("ZRANGE", name, "0", "-1", "WITHSCORES"),
		)
	case Pair:
		return c.pair(name+"a", name+"b")
	case Shared:
		return c.shared(name)
	case Lock:
		return c.lock(name)
	}
	panic("history: unknown kind " + string(k.kind))
}

func (c *KVClient) register(name string) []string {
	return c.pick(
		cmd("SET", name, c.value()), cmd("SET", name, c.value()),
		cmd("SET", name, c.value(), "NX"), cmd("SET", name, c.value(), "XX", "GET"), cmd("SETNX", name, c.value()),
		cmd("GETSET", name, c.value()), cmd("GETDEL", name), cmd("DEL", name), cmd("APPEND", name, c.value()),
		cmd("GET", name), cmd("GET", name), cmd("GET", name), cmd("GET", name), cmd("GET", name),
	)
}

func (c *KVClient) pair(a, b string) []string {
	v := c.value()
	return c.pick(
		cmd("MSET", a, v, b, v), cmd("MSET", b, v, a, v), cmd("MSETNX", a, v, b, v), cmd("DEL", a, b),
		cmd("SET", a, v), cmd("DEL", b), cmd("EXISTS", a, b),
		cmd("MGET", a, b), cmd("MGET", b, a), cmd("MGET", a, b), cmd("GET", a),
	)
}

// shared returns a command or script on the keys that transactions use.
func (c *KVClient) shared(name string) []string {
	a := name + "a"
	b := name + "b"
	n := name + "n"
	s := name + "s"
	if c.rng.IntN(2) == 0 {
		a, b = b, a
	}
	switch c.rng.IntN(14) {
	case 0:
		return c.run(limitScript, cmd(n), strconv.Itoa(2+c.rng.IntN(10)))
	case 1:
		return c.run(moveScript, cmd(a, b))
	case 2, 3:
		return c.run(casScript, cmd(a), c.last[a], c.value())
	case 4:
		return c.run(timeScript, cmd(a), c.value())
	case 5:
		return c.run(peekScript, cmd(a, n))
	case 6:
		if c.w.o.Endless && c.rng.IntN(4) == 0 {
			return c.run(endlessScript, cmd(a, n), c.value())
		}
		return c.run(slowScript, cmd(a), c.value(), strconv.Itoa(c.rng.IntN(c.w.o.Spin)))
	case 7:
		return c.run(randomScript, cmd(s, n))
	}
	return c.pick(
		cmd("SET", a, c.value()), cmd("DEL", n), cmd("SADD", s, c.small("m")), cmd("SREM", s, c.small("m")),
		cmd("GET", a), cmd("GET", a), cmd("MGET", a, b, n), cmd("SMEMBERS", s),
	)
}

// transaction returns the keys that a transaction watches and reads first, and its commands.
func (c *KVClient) transaction(name string) (watched []string, calls [][]string) {
	a := name + "a"
	b := name + "b"
	n := name + "n"
	s := name + "s"
	switch c.rng.IntN(4) {
	case 0:
		return nil, [][]string{cmd("SET", a, c.value()), cmd("INCR", n), cmd("GET", b)}
	case 1:
		return cmd(a, b), [][]string{cmd("SET", b, c.value()), cmd("SET", a, c.value()), cmd("SADD", s, c.small("m")), cmd("GET", n)}
	case 2:
		return cmd(a), [][]string{cmd("SET", a, c.value()), cmd("GET", b), cmd("SCARD", s)}
	}
	return cmd(n), [][]string{cmd("INCRBY", n, c.amount()), cmd("GETSET", a, c.value())}
}

// ttl returns a random TTL in milliseconds.
func (c *KVClient) ttl() string {
	o := c.w.o
	span := math.Log(float64(o.MaxTTL) / float64(o.MinTTL))
	ttl := time.Duration(float64(o.MinTTL) * math.Exp(c.rng.Float64()*span))
	return strconv.FormatInt(max(1, ttl.Milliseconds()), 10)
}

// lock returns a command on a SET NX lock. A client that holds the lock extends it, releases it, or abandons it
// until it expires.
func (c *KVClient) lock(name string) []string {
	token, mine := c.tokens[name]
	n := c.rng.IntN(20)
	switch {
	case mine && n < 5:
		return c.evalsha(releaseSHA, releaseText, cmd(name), token)
	case mine && n < 10:
		return c.evalsha(extendSHA, extendText, cmd(name), token, c.ttl(), strconv.Itoa(c.rng.IntN(2)))
	case mine && n < 12:
		delete(c.tokens, name)
	case mine && n == 12: // try to acquire the lock again while holding it
		return cmd("SET", name, c.value(), "NX", "PX", c.ttl())
	case n < 8:
		return cmd("SET", name, c.value(), "NX", "PX", c.ttl())
	}
	if n%4 == 0 {
		return cmd("PTTL", name)
	}
	return cmd("GET", name)
}

func (c *KVClient) run(s *script, keys []string, argv ...string) []string {
	return c.evalsha(s.sha, s.text, keys, argv...)
}

// evalsha returns a command that runs a script by its SHA1, or by its source after a NOSCRIPT.
func (c *KVClient) evalsha(sha, text string, keys []string, argv ...string) []string {
	args := cmd("EVALSHA", sha)
	if c.unknown[sha] {
		delete(c.unknown, sha)
		args = cmd("EVAL", text)
	}
	args = append(args, strconv.Itoa(len(keys)))
	return slices.Concat(args, keys, argv)
}

// observeLock tracks whether the client may hold a lock.
func (c *KVClient) observeLock(name string, args []string, v resp.Value, outcome Outcome) {
	call, ok := parseLock(args)
	switch {
	case !ok || outcome == Rejected:
	case call.action == setNX && (outcome == Unknown || v.Str == "OK"):
		c.tokens[name] = call.owner
	case outcome == Answered && call.action == release, v.Kind == resp.Integer && v.Int == 0:
		delete(c.tokens, name)
	}
}
