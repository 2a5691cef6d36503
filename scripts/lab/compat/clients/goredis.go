package clients

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"

	"phonond/scripts/harness/proctest"
)

// goRedis exercises go-redis as applications do, in RESP2 and RESP3.
func goRedis(ctx context.Context, r *report) error {
	for _, protocol := range []int{2, 3} {
		resp := fmt.Sprintf("RESP%d ", protocol)
		options := redis.Options{Addr: r.node(), Protocol: protocol, MaxRetries: -1}
		c := &goClient{Client: redis.NewClient(&options), prefix: fmt.Sprintf("go:%d:", protocol)}
		options.Addr = r.other()
		c.other = redis.NewClient(&options)
		err := r.all(ctx, []check{
			{resp + "pipelines", c.pipelines},
			{resp + "TxPipelined", c.transactions},
			{resp + "WATCH", c.watch},
			{resp + "WATCH under contention", c.contention},
			{resp + "scripts", c.scripts},
			{resp + "Pub/Sub", c.pubSub},
			{resp + "sharded Pub/Sub", c.sharded},
			{resp + "blocking pops", c.blockingPops},
			{resp + "scan iterators", c.scans},
			{resp + "names and INFO", c.server},
		})
		c.Close()
		c.other.Close()
		if err != nil {
			return err
		}
	}
	return nil
}

// goClient is a client with a second connection to another node.
type goClient struct {
	*redis.Client
	other  *redis.Client
	prefix string
}

// key returns a key that only this client uses. Keys with the same tag are in one group.
func (c *goClient) key(name string) string { return c.prefix + name }

func (c *goClient) pipelines(ctx context.Context) error {
	const n = 1000
	cmds, err := c.Pipelined(ctx, func(p redis.Pipeliner) error {
		for i := range n {
			p.Set(ctx, c.key(strconv.Itoa(i)), i, time.Minute)
		}
		p.MGet(ctx, c.key("0"), c.key("none"), c.key("999"))
		return nil
	})
	if err != nil {
		return err
	}
	if got := cmds[n].(*redis.SliceCmd).Val(); fmt.Sprint(got) != "[0 <nil> 999]" {
		return fmt.Errorf("MGET: %v", got)
	}
	pipe := c.Pipeline()
	hash := pipe.HSet(ctx, c.key("h"), "a", 1, "b", "two")
	wrong := pipe.LPush(ctx, c.key("h"), "x")
	all := pipe.HGetAll(ctx, c.key("h"))
	members := pipe.ZAdd(ctx, c.key("z"), redis.Z{Score: 1.5, Member: "m"})
	scores := pipe.ZRangeWithScores(ctx, c.key("z"), 0, -1)
	if _, err := pipe.Exec(ctx); err == nil || !strings.HasPrefix(wrong.Err().Error(), "WRONGTYPE") {
		return fmt.Errorf("LPUSH to a hash: %v, want WRONGTYPE", wrong.Err())
	}
	if hash.Val() != 2 || all.Val()["b"] != "two" || members.Val() != 1 || len(scores.Val()) != 1 || scores.Val()[0].Score != 1.5 {
		return fmt.Errorf("wrong replies in a pipeline with one failing command: %v, %v, %v, %v", hash, all, members, scores)
	}
	return nil
}

func (c *goClient) transactions(ctx context.Context) error {
	a, b := c.key("{tx}a"), c.key("{tx}b")
	var sum *redis.IntCmd
	var list *redis.StringSliceCmd
	_, err := c.TxPipelined(ctx, func(p redis.Pipeliner) error {
		p.Set(ctx, a, 1, 0)
		sum = p.IncrBy(ctx, a, 41)
		p.RPush(ctx, b, "x", "y")
		list = p.LRange(ctx, b, 0, -1)
		return nil
	})
	if err != nil {
		return err
	}
	if sum.Val() != 42 || !slices.Equal(list.Val(), []string{"x", "y"}) {
		return fmt.Errorf("replies: %v, %v", sum, list)
	}
	// A command that fails inside EXEC does not stop the transaction's other commands.
	_, err = c.TxPipelined(ctx, func(p redis.Pipeliner) error {
		p.Incr(ctx, b)
		sum = p.Incr(ctx, a)
		return nil
	})
	if err == nil || sum.Val() != 43 {
		return fmt.Errorf("transaction with a WRONGTYPE error: %v, %v", err, sum)
	}
	// An error while commands are queued aborts the transaction.
	_, err = c.TxPipelined(ctx, func(p redis.Pipeliner) error {
		p.Incr(ctx, a)
		p.Do(ctx, "nosuchcommand")
		return nil
	})
	if err == nil {
		return errors.New("a transaction with an unknown command succeeded")
	}
	return c.checkValue(ctx, a, "43")
}

func (c *goClient) watch(ctx context.Context) error {
	key := c.key("watched")
	if err := c.Set(ctx, key, 1, 0).Err(); err != nil {
		return err
	}
	change := func(meanwhile func()) error {
		return c.Watch(ctx, func(tx *redis.Tx) error {
			n, err := tx.Get(ctx, key).Int()
			if err != nil {
				return err
			}
			meanwhile()
			_, err = tx.TxPipelined(ctx, func(p redis.Pipeliner) error {
				p.Set(ctx, key, n+1, 0)
				return nil
			})
			return err
		}, key)
	}
	if err := change(func() {}); err != nil {
		return err
	}
	if err := change(func() { c.other.Set(ctx, key, 10, 0) }); err != redis.TxFailedErr {
		return fmt.Errorf("EXEC after another client changed the watched key: %v, want TxFailedErr", err)
	}
	return c.checkValue(ctx, key, "10")
}

// contention increments a counter with WATCH, as in the go-redis documentation. No increment may be lost.
func (c *goClient) contention(ctx context.Context) error {
	const workers, rounds = 8, 25
	key := c.key("counter")
	var failures atomic.Int64
	err := proctest.Parallel(workers, func(worker int) error {
		rdb := c.Client
		if worker%2 == 1 {
			rdb = c.other
		}
		for done := 0; done < rounds; {
			err := rdb.Watch(ctx, func(tx *redis.Tx) error {
				n, err := tx.Get(ctx, key).Int()
				if err != nil && err != redis.Nil {
					return err
				}
				_, err = tx.TxPipelined(ctx, func(p redis.Pipeliner) error {
					p.Set(ctx, key, n+1, 0)
					return nil
				})
				return err
			}, key)
			switch err {
			case nil:
				done++
			case redis.TxFailedErr:
				failures.Add(1)
			default:
				return err
			}
		}
		return nil
	})
	if err != nil {
		return err
	}
	if failures.Load() == 0 {
		return errors.New("no transaction was aborted, so there was no contention")
	}
	return c.checkValue(ctx, key, strconv.Itoa(workers*rounds))
}

func (c *goClient) scripts(ctx context.Context) error {
	key := c.key("script")
	add := redis.NewScript(`
		local n = redis.call("INCRBY", KEYS[1], ARGV[1])
		return {n, "by " .. ARGV[1], cjson.encode({n = n})}`)
	if err := c.ScriptFlush(ctx).Err(); err != nil {
		return err
	}
	if err := add.EvalSha(ctx, c, []string{key}, 3).Err(); !redis.HasErrorPrefix(err, "NOSCRIPT") {
		return fmt.Errorf("EVALSHA of an unknown script: %v, want NOSCRIPT", err)
	}
	for _, want := range []string{`[3 by 3 {"n":3}]`, `[6 by 3 {"n":6}]`} { // the first run uses EVAL, the second EVALSHA
		if got, err := add.Run(ctx, c, []string{key}, 3).Slice(); err != nil || fmt.Sprint(got) != want {
			return fmt.Errorf("%v, %w, want %s", got, err, want)
		}
	}
	// EVALSHA must find the script on another node, too.
	if got, err := add.EvalSha(ctx, c.other, []string{key}, 1).Slice(); err != nil || fmt.Sprint(got) != `[7 by 1 {"n":7}]` {
		return fmt.Errorf("EVALSHA through another node: %v, %w", got, err)
	}
	if known, err := add.Exists(ctx, c.other).Result(); err != nil || !known[0] {
		return fmt.Errorf("SCRIPT EXISTS: %v, %w", known, err)
	}
	if err := c.Eval(ctx, `return redis.error_reply("MINE no")`, nil).Err(); err == nil || err.Error() != "MINE no" {
		return fmt.Errorf("redis.error_reply from a script: %v", err)
	}
	return nil
}

func (c *goClient) blockingPops(ctx context.Context) error {
	first, second := c.key("{q}1"), c.key("{q}2")
	popped := make(chan error, 1)
	go func() {
		got, err := c.BLPop(ctx, 20*time.Second, first, second).Result()
		if err == nil && !slices.Equal(got, []string{second, "job"}) {
			err = fmt.Errorf("BLPOP: %q", got)
		}
		popped <- err
	}()
	if err := c.blocked(ctx, 1); err != nil {
		return err
	}
	if err := c.other.RPush(ctx, second, "job").Err(); err != nil {
		return err
	}
	if err := <-popped; err != nil {
		return err
	}
	if err := c.BRPop(ctx, time.Second, first).Err(); err != redis.Nil {
		return fmt.Errorf("BRPOP on an empty list: %v, want a nil reply", err)
	}
	// Each of many blocked clients must pop exactly one element.
	const clients = 10
	var sum atomic.Int64
	go func() {
		popped <- proctest.Parallel(clients, func(int) error {
			got, err := c.BLPop(ctx, 20*time.Second, first).Result()
			if err != nil {
				return err
			}
			n, err := strconv.Atoi(got[1])
			sum.Add(int64(n))
			return err
		})
	}()
	if err := c.blocked(ctx, clients); err != nil {
		return err
	}
	for i := range clients {
		if err := c.other.RPush(ctx, first, 1<<i).Err(); err != nil {
			return err
		}
	}
	if err := <-popped; err != nil {
		return err
	}
	if sum.Load() != 1<<clients-1 {
		return fmt.Errorf("popped elements sum to %b, want each bit set once", sum.Load())
	}
	return nil
}

// blocked waits until the node reports a number of blocked clients.
func (c *goClient) blocked(ctx context.Context, n int) error {
	return proctest.Until(ctx, func() error {
		info, err := c.Info(ctx, "clients").Result()
		if err == nil && !strings.Contains(info, fmt.Sprintf("blocked_clients:%d\r\n", n)) {
			err = fmt.Errorf("want blocked_clients:%d:\n%s", n, info)
		}
		return err
	})
}

func (c *goClient) scans(ctx context.Context) error {
	const n = 300
	_, err := c.Pipelined(ctx, func(p redis.Pipeliner) error {
		for i := range n {
			name := strconv.Itoa(i)
			p.Set(ctx, c.key("scan:"+name), i, 0)
			p.HSet(ctx, c.key("fields"), name, i)
			p.ZAdd(ctx, c.key("members"), redis.Z{Score: float64(i), Member: name})
		}
		return nil
	})
	if err != nil {
		return err
	}
	for _, scan := range []struct {
		name  string
		cmd   *redis.ScanCmd
		items int
	}{
		{"SCAN", c.Scan(ctx, 0, c.key("scan:*"), 20), n},
		{"SCAN TYPE", c.ScanType(ctx, 0, c.prefix+"*", 20, "zset"), 2}, // the second sorted set is left over from the pipeline check
		{"HSCAN", c.HScan(ctx, c.key("fields"), 0, "*", 20), 2 * n},
		{"ZSCAN", c.ZScan(ctx, c.key("members"), 0, "*", 20), 2 * n},
	} {
		var items []string
		it := scan.cmd.Iterator()
		for item := range it.Vals(ctx) {
			items = append(items, item)
		}
		if it.Err() != nil {
			return it.Err()
		}
		if strings.HasPrefix(scan.name, "SCAN") { // drop duplicate keys; HSCAN and ZSCAN also return values, which may repeat legitimately
			slices.Sort(items)
			items = slices.Compact(items)
		}
		if len(items) != scan.items {
			return fmt.Errorf("%s: %d items, want %d", scan.name, len(items), scan.items)
		}
	}
	return nil
}

func (c *goClient) server(ctx context.Context) error {
	named := redis.NewClient(&redis.Options{
		Addr:       c.Options().Addr,
		Protocol:   c.Options().Protocol,
		ClientName: "clients-go",
	})
	defer named.Close()
	if name, err := named.ClientGetName(ctx).Result(); err != nil || name != "clients-go" {
		return fmt.Errorf("CLIENT GETNAME: %q, %w", name, err)
	}
	info := c.InfoMap(ctx, "server", "keyspace")
	if !strings.HasPrefix(info.Item("Server", "redis_version"), "7.") || !strings.HasPrefix(info.Item("Keyspace", "db0"), "keys=") {
		return fmt.Errorf("INFO: %v", info)
	}
	commands, err := c.Command(ctx).Result()
	if err != nil {
		return err
	}
	if get := commands["get"]; get == nil || get.Arity != 2 || !get.ReadOnly {
		return fmt.Errorf("unexpected COMMAND entry for GET: %+v", get)
	}
	return nil
}

// checkValue checks the value of a key through the other node.
func (c *goClient) checkValue(ctx context.Context, key, want string) error {
	if got, err := c.other.Get(ctx, key).Result(); err != nil || got != want {
		return fmt.Errorf("GET %s = %q (%v), want %q", key, got, err, want)
	}
	return nil
}

// pubSub subscribes on one node while two clients publish on different nodes. Each publisher's messages must
// arrive in order.
func (c *goClient) pubSub(ctx context.Context) error {
	const n = 100
	news := c.key("news")
	channels := c.Subscribe(ctx, news)
	patterns := c.PSubscribe(ctx, c.key("n?ws*"))
	defer channels.Close()
	defer patterns.Close()
	for _, sub := range []*redis.PubSub{channels, patterns} {
		if got, err := sub.Receive(ctx); err != nil {
			return fmt.Errorf("subscribe: %v, %w", got, err)
		}
	}
	publishers := []*redis.Client{c.Client, c.other}
	err := proctest.Parallel(len(publishers), func(p int) error {
		for i := range n {
			if err := publishers[p].Publish(ctx, news, fmt.Sprintf("%d:%03d", p, i)).Err(); err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil {
		return err
	}
	var want []string
	for p := range publishers {
		for i := range n {
			want = append(want, fmt.Sprintf("%d:%03d", p, i))
		}
	}
	for _, sub := range []*redis.PubSub{channels, patterns} {
		var got []string
		for range want {
			m, err := sub.ReceiveMessage(ctx)
			if err != nil {
				return fmt.Errorf("after %d messages: %w", len(got), err)
			}
			if m.Channel != news {
				return fmt.Errorf("message on an unexpected channel: %s", m)
			}
			got = append(got, m.Payload)
		}
		// Messages of different publishers may interleave, so group them by publisher.
		slices.SortStableFunc(got, func(a, b string) int { return int(a[0]) - int(b[0]) })
		if !slices.Equal(got, want) {
			return fmt.Errorf("messages lost or out of order: %q", got)
		}
	}
	if err := channels.Ping(ctx, "here"); err != nil {
		return err
	}
	if pong, err := channels.Receive(ctx); err != nil || fmt.Sprint(pong) != "Pong<here>" {
		return fmt.Errorf("PING of a subscriber: %v, %w", pong, err)
	}
	return nil
}

// sharded subscribes to a shard channel on one node, and publishes on another.
func (c *goClient) sharded(ctx context.Context) error {
	name := c.key("shard")
	sub := c.SSubscribe(ctx, name)
	defer sub.Close()
	if got, err := sub.Receive(ctx); err != nil {
		return fmt.Errorf("subscribe: %v, %w", got, err)
	}
	for i := range 10 {
		if err := c.other.SPublish(ctx, name, i).Err(); err != nil {
			return err
		}
		if m, err := sub.ReceiveMessage(ctx); err != nil || m.Channel != name || m.Payload != fmt.Sprint(i) {
			return fmt.Errorf("message %d: %v, %w", i, m, err)
		}
	}
	return nil
}
