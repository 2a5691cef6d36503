package mirrortoredis

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"phonond/fsm"
	"phonond/fsm/changefeed"
	"phonond/redisproto/command"
	"phonond/redisproto/externalredis"
	"phonond/scripts/harness/proctest"
)

// Runs random commands in several databases and checks that the target converges.
//
//test:long
func TestMirrorMatchesClusterAfterRandomCommands(t *testing.T) {
	if testing.Short() {
		t.Skip("takes several seconds")
	}
	t.Parallel()
	addr := proctest.RunRedis(t)
	c := newCluster(t)
	_, r := c.start("a", Target{Addresses: []string{addr}, Prefix: "m*:"})
	rnd := rand.New(rand.NewPCG(1, 2))
	for range 40 {
		for range 1 + rnd.IntN(200) {
			c.random(rnd)
		}
		r.follow(0)
		if rnd.IntN(3) == 0 {
			expectEqual(t, r, addr, "m*:")
		}
	}
	expectEqual(t, r, addr, "m*:")
}

// random appends a random command on a small key set to the log.
func (c *cluster) random(rnd *rand.Rand) {
	key := func() string { return fmt.Sprintf("k.%d", rnd.IntN(40)) }
	text := func() string {
		b := make([]byte, rnd.IntN(12))
		for i := range b {
			b[i] = byte(rnd.UintN(256))
		}
		return string(b)
	}
	element := func() string { return fmt.Sprint("e", rnd.IntN(30)) }
	db := rnd.IntN(3)
	switch rnd.IntN(28) {
	case 0:
		c.do(db, "SET", key(), text())
	case 1:
		c.do(db, "SET", key(), text(), "PX", fmt.Sprint(1+rnd.IntN(200)))
	case 2:
		c.do(db, "SET", key(), strings.Repeat(text(), rnd.IntN(100_000)), "PX", "100000000")
	case 3, 4:
		c.do(db, "APPEND", key(), text())
	case 5, 6:
		c.do(db, "RPUSH", key(), element(), text())
	case 7:
		c.do(db, "LPOP", key())
	case 8, 9:
		c.do(db, "SADD", key(), element(), text())
	case 10:
		c.do(db, "SREM", key(), element())
	case 11, 12:
		c.do(db, "HSET", key(), element(), text(), text(), "2")
	case 13:
		c.do(db, "HDEL", key(), element())
	case 14, 15:
		c.do(db, "ZADD", key(), fmt.Sprint(rnd.Float64()), element(), "inf", text())
	case 16:
		c.do(db, "ZREM", key(), element())
	case 17, 18:
		c.do(db, "DEL", key())
	case 19:
		c.do(db, "RENAME", key(), key())
	case 20:
		c.do(db, "PEXPIRE", key(), "50000000")
	case 21:
		c.do(db, "PERSIST", key())
	case 22:
		if rnd.IntN(20) == 0 {
			c.do(db, "FLUSHDB")
		}
	case 23:
		if rnd.IntN(20) == 0 {
			c.do(db, "SWAPDB", "0", "1")
		}
	case 24, 25:
		c.do(db, "XADD", key(), "*", element(), text())
	case 26:
		c.do(db, "XTRIM", key(), "MAXLEN", fmt.Sprint(rnd.IntN(4)))
	case 27:
		c.do(db, "XGROUP", "CREATE", key(), element(), "$", "MKSTREAM")
	}
}

// testTimeout is how long a test waits for a condition.
const testTimeout = proctest.Timeout

// expectEqual waits until the target holds exactly the replica's copyable keys, under prefix.
func expectEqual(t *testing.T, r *replica, addr, prefix string) {
	t.Helper()
	deadline := time.Now().Add(testTimeout)
	for {
		r.c.do(0, "DEL", "no.key") // append an entry to advance the cluster clock
		r.follow(0)
		want, got := contents(r, prefix), targetContents(t, addr)
		if maps.EqualFunc(want, got, content.equal) {
			return
		}
		if time.Now().After(deadline) {
			var list []string
			for key, v := range want {
				if !v.equal(got[key]) {
					list = append(list, fmt.Sprintf("%s: the target has %v, want %v", key, got[key], v))
				}
			}
			for key, v := range got {
				if _, ok := want[key]; !ok {
					list = append(list, fmt.Sprintf("%s: the target has %v, want nothing", key, v))
				}
			}
			for _, line := range list[:min(len(list), 5)] {
				t.Errorf("%.300s", line)
			}
			t.Errorf("%d keys differ", len(list))
			t.FailNow()
		}
		time.Sleep(20 * time.Millisecond)
	}
}

// content is a key's value as text, with its expiry time.
type content struct {
	text     string
	expireAt int64
}

// equal compares two values, tolerating clock skew between the servers.
func (c content) equal(o content) bool {
	d := c.expireAt - o.expireAt
	return c.text == o.text && max(d, -d) < 1000
}

// contents returns the keys of a replica that have to be copied.
func contents(r *replica, prefix string) map[string]content {
	all := map[string]content{}
	r.View(func(m fsm.State) {
		for db := range command.Databases {
			m.Images(db, 0, 1<<30, func(key string, i changefeed.Image) {
				if strings.Contains(key, ".") && !i.Held() {
					var list []string
					for a, b := range i.Elements() {
						list = append(list, a+"\x00"+b)
					}
					all[fmt.Sprintf("%d %s%s", db, prefix, key)] = describe(i.Type(), i.ExpireAt(), list)
				}
			})
		}
	})
	return all
}

func describe(kind string, expireAt int64, elements []string) content {
	if kind == "set" || kind == "hash" {
		slices.Sort(elements)
	}
	return content{fmt.Sprintf("%s %q", kind, elements), expireAt}
}

func targetContents(t *testing.T, addr string) map[string]content {
	ctx, all := context.Background(), map[string]content{}
	for db := range 16 {
		c := redis.NewClient(&redis.Options{Addr: addr, DB: db, Protocol: 2})
		defer c.Close()
		keys, err := c.Keys(ctx, "*").Result()
		if err != nil {
			t.Fatal(err)
		}
		for _, key := range keys {
			if strings.Contains(key, cursorKey) {
				continue
			}
			kind := c.Type(ctx, key).Val()
			var list []string
			switch kind {
			case "string":
				list = []string{c.Get(ctx, key).Val() + "\x00"}
			case "list":
				for _, e := range c.LRange(ctx, key, 0, -1).Val() {
					list = append(list, e+"\x00")
				}
			case "set":
				for _, e := range c.SMembers(ctx, key).Val() {
					list = append(list, e+"\x00")
				}
			case "hash":
				for f, v := range c.HGetAll(ctx, key).Val() {
					list = append(list, f+"\x00"+v)
				}
			case "zset":
				flat, _ := c.Do(ctx, "ZRANGE", key, 0, -1, "WITHSCORES").StringSlice()
				for i := 0; i+1 < len(flat); i += 2 {
					list = append(list, flat[i]+"\x00"+flat[i+1])
				}
			case "stream":
				for _, e := range externalredis.Texts(nil, c.Do(ctx, "XRANGE", key, "-", "+").Val()) {
					list = append(list, e+"\x00")
				}
			}
			expireAt, _ := c.Do(ctx, "PEXPIRETIME", key).Int64()
			all[fmt.Sprintf("%d %s", db, key)] = describe(kind, max(expireAt, 0), list)
		}
	}
	return all
}
