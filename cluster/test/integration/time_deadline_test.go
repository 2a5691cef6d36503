package integration

import (
	"strconv"
	"testing"
	"time"

	"phonond/redisproto/resp"
	"phonond/scripts/harness/virtualtime"
)

func TestAbsoluteDeadlineIsKeptWhileAllNodesAreDown(t *testing.T) {
	t.Parallel()
	virtualtime.Test(t, func(t *testing.T) {
		c := New(t, Region{"solo", 3})
		defer c.Close()
		c.StartAll()
		client := c.Client("solo-1")
		in := func(d time.Duration) string { return strconv.FormatInt(time.Now().Add(d).Unix(), 10) }
		later := in(40 * time.Second)
		client.Do("SET", "soon", "v", "EXAT", in(10*time.Second))
		client.Do("EVAL", "redis.call('set', KEYS[1], 'v') return redis.call('expireat', KEYS[1], ARGV[1])", "1", "later", later)
		client.Do("SET", "lock", "me", "NX", "EX", "10")
		for _, name := range c.Names() {
			c.Crash(name)
		}
		time.Sleep(15 * time.Second)
		for _, name := range c.Names() {
			c.Start(name)
		}
		c.Wait("a leader", func() bool { return c.Leader("solo") != "" })

		client = c.Client(c.Leader("solo"))
		if v := client.Do("GET", "soon"); v.Kind != resp.Nil {
			t.Errorf("GET past the deadline = %+v, want nil", v)
		}
		if v := client.Do("EXPIRETIME", "later"); strconv.FormatInt(v.Int, 10) != later {
			t.Errorf("EXPIRETIME = %+v, want %s", v, later)
		}
		if v := client.Do("GET", "lock"); v.Str != "me" {
			t.Errorf("GET of a lock with a TTL = %+v, want its owner", v)
		}
		c.Wait("the later key to expire", func() bool { return client.Do("GET", "later").Kind == resp.Nil })
		if now := in(0); now != later {
			t.Errorf("the key expired at %s, want %s", now, later)
		}
		c.CheckDigests()
	})
}
