package integration

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"phonond/cluster/config"
	"phonond/cluster/internal/group"
	"phonond/cluster/internal/group/scripts"
	"phonond/redisproto/resp"
)

// setMiB returns a command of a few bytes that creates a string of 1 MiB.
func setMiB(key string) []string { return []string{"SETBIT", key, "8388607", "1"} }

func setMiBs(prefix string, n int) (commands [][]string) {
	for i := range n {
		commands = append(commands, setMiB(fmt.Sprint(prefix, i)))
	}
	return commands
}

// withSmallNodes runs a test on nodes with a max_memory of 10.5 MiB, whose heap never looks full.
func withSmallNodes(t *testing.T, test func(t *testing.T, c *Cluster), regions ...Region) {
	withSetup(t, func(c *Cluster) {
		c.Configure = func(c *config.Config) { c.MaxMemory = 21 << 19 }
		for _, name := range c.Names() {
			c.SetMemory(name, 1)
		}
	}, test, regions...)
}

// accepted returns how many writes have succeeded. All others must follow them, and have got OOM.
func accepted(t *testing.T, replies []resp.Value) int {
	t.Helper()
	n := slices.IndexFunc(replies, resp.Value.IsError)
	if n < 0 || slices.ContainsFunc(replies[n:], func(v resp.Value) bool { return !v.Is(resp.ErrNoMemory) }) {
		t.Fatalf("got %+v, want some successes and then only OOM", replies)
	}
	return n
}

func TestPipelineGetsTheRepliesOfSingleCommandsAtTheMemoryLimit(t *testing.T) {
	t.Parallel()
	withSmallNodes(t, func(t *testing.T, c *Cluster) {
		for _, name := range c.Names() {
			cl := c.Client(name)
			defer cl.Close()
			if n := accepted(t, cl.Pipeline(setMiBs("k", 100)...)); n != 10 {
				t.Errorf("%s accepted %d MiB, want 10", name, n)
			}
			cl.MustRun("SET small 1", "FLUSHALL")

			tx := cl.Pipeline(slices.Concat([][]string{{"MULTI"}}, setMiBs("k", 100), [][]string{{"EXEC"}})...)
			if v := tx[len(tx)-1]; !strings.HasPrefix(v.Str, "EXECABORT Transaction discarded because of: OOM") {
				t.Errorf("EXEC on %s = %+v", name, v)
			}
			script := "for i = 1, 100 do redis.pcall('SETBIT', 'k' .. i, 8388607, 1) end"
			if v := cl.Do("EVAL", script, "0"); !v.Is(resp.ErrNoMemory) {
				t.Errorf("EVAL on %s = %+v", name, v)
			}
			if v := cl.Do("DBSIZE"); v.Int != 0 {
				t.Errorf("the refused requests have left %d keys", v.Int)
			}
		}
	}, Region{"east", 3})
}

func TestSmallestReplicaLimitsItsGroup(t *testing.T) {
	t.Parallel()
	withSmallNodes(t, func(t *testing.T, c *Cluster) {
		leader := c.Leader("east")
		small := c.Names()[(slices.Index(c.Names(), leader)+1)%3]
		cl, admin := c.Client(leader), c.Client(small)
		defer cl.Close()
		defer admin.Close()
		refusal := func() string { return c.Node(leader).Statuses()[0].Refusal }

		admin.MustDo("CONFIG", "SET", "maxmemory", "100")
		c.Wait("the leader to name the full node", func() bool { return strings.HasSuffix(refusal(), "full on "+small) })
		admin.MustDo("CONFIG", "SET", "maxmemory", "3500kb")
		c.Wait("the leader to accept writes", func() bool { return refusal() == "" })
		if n := accepted(t, cl.Pipeline(setMiBs("k", 20)...)); n != 3 {
			t.Errorf("the group accepted %d MiB, want the 3 that fit on %s", n, small)
		}

		c.Crash(small)
		c.Wait("the failed node not to count", func() bool { return !cl.Do(setMiB("more")...).IsError() })
	}, Region{"east", 3})
}

func TestGroupsShareTheMemoryOfTheirNodes(t *testing.T) {
	t.Parallel()
	// A command needs its size in its group's half of the room. One group can fill the node before the other has seen
	// that, and so still add its first half.
	for _, most := range []int{10, 15} {
		concurrent := most > 10
		withSmallNodes(t, func(t *testing.T, c *Cluster) {
			east, west := c.Client("east-1"), c.Client("west-1")
			defer east.Close()
			defer west.Close()
			c.Place(east, "PREFIX", "w:", "west")
			c.WaitMigrated(east)

			var westReplies []resp.Value
			var writer sync.WaitGroup
			writer.Go(func() { westReplies = west.Pipeline(setMiBs("w:", 50)...) })
			if !concurrent {
				writer.Wait()
				time.Sleep(3 * time.Second) // until the replicas' earlier reports of their room have expired
			}
			replies := east.Pipeline(setMiBs("e:", 50)...)
			writer.Wait()
			written := 0
			for _, v := range append(replies, westReplies...) {
				if !v.IsError() {
					written++
				} else if !v.Is(resp.ErrNoMemory) {
					t.Fatal(v.Str)
				}
			}
			if written < 8 || written > most {
				t.Errorf("concurrent: %v; the groups accepted %d MiB together, want 8 to %d", concurrent, written, most)
			}
		}, twoByTwo...)
	}
}

// Every replica keeps the reply to a write until its node acknowledges it, which an idle node must do too.
func TestLargeRepliesOfIdleNodesDoNotKeepTheMemory(t *testing.T) {
	t.Parallel()
	withSmallNodes(t, func(t *testing.T, c *Cluster) {
		const copies = 40
		cl := c.Client("east-1")
		defer cl.Close()
		cl.MustDo("XADD", "s", "1-1", "f", strings.Repeat("x", 1<<20))
		cl.MustRun("XGROUP CREATE s g 0", "XREADGROUP GROUP g c STREAMS s >")
		for i, block := range []string{"", "BLOCK 1000 ", ""} {
			other := c.Client(c.Names()[i])
			defer other.Close()
			history := "XREADGROUP GROUP g c " + block + "STREAMS" + strings.Repeat(" s", copies) + strings.Repeat(" 0", copies)
			if v := other.Do(strings.Fields(history)...); len(v.Elems) != copies {
				t.Fatalf("XREADGROUP on %s got %d streams and the error %q", c.Names()[i], len(v.Elems), v.Str)
			}
		}
	}, Region{"east", 3})
}

// Each of these replies is small, and a worker that blocks again acknowledges nothing.
func TestJobsOfIdleWorkersDoNotKeepTheMemory(t *testing.T) {
	t.Parallel()
	withSmallNodes(t, func(t *testing.T, c *Cluster) {
		var jobs []<-chan resp.Value
		for range 100 {
			jobs = append(jobs, c.StartWaiter("east-1", "BLPOP", "q", "0"))
		}
		cl := c.Client("east-1")
		defer cl.Close()
		for _, job := range jobs {
			cl.MustDo("RPUSH", "q", strings.Repeat("x", 200<<10))
			<-job
		}
		cl.MustDo(setMiB("k")...)
	}, Region{"east", 1})
}

func TestWriteThatFitsOnlyOneOfItsGroupsDoesNotGetOOM(t *testing.T) {
	t.Parallel()
	withSmallNodes(t, func(t *testing.T, c *Cluster) {
		cl := c.Client("east-1")
		defer cl.Close()
		c.Place(cl, "PREFIX", "w:", "west")
		c.WaitMigrated(cl)
		v := cl.Do("MSET", "small", "1", "w:large", strings.Repeat("x", 7<<20))
		if !strings.HasPrefix(v.Str, "TIMEOUT partially applied") || cl.Do("EXISTS", "small", "w:large").Int != 1 {
			t.Errorf("MSET = %+v, want it to say that it has set one key", v)
		}
	}, twoByTwo...)
}

func TestScriptsObeyTheLimitOnKeys(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		cl := c.Client("east-1")
		defer cl.Close()
		if v := cl.Do("EVAL", "return redis.call('SET', string.rep('k', 65537), 1)", "0"); !strings.HasPrefix(v.Str, "ERR key is too long") {
			t.Errorf("a script that sets a long key got %+v", v)
		}
		if v := cl.Do("DEL", strings.Repeat("k", 65537)); v.IsError() || v.Int != 0 {
			t.Errorf("DEL of a long key = %+v, want 0", v)
		}
	}, Region{"east", 1})
}

func TestNodeAboveALoweredLimitStillDrainsItsStreams(t *testing.T) {
	t.Parallel()
	withSmallNodes(t, func(t *testing.T, c *Cluster) {
		cl := c.Client("east-1")
		defer cl.Close()
		cl.Pipeline(setMiBs("k", 9)...)
		cl.MustRun("XADD s * f v", "XGROUP CREATE s g 0", "CONFIG SET maxmemory 1mb", "XREADGROUP GROUP g c STREAMS s >")
	}, Region{"east", 1})
}

// An unfinished request keeps its node from acknowledging later ones cumulatively.
func TestSlowScriptDoesNotPostponeTheLargeRepliesOfItsNode(t *testing.T) {
	t.Parallel()
	var finish chan struct{}
	holdScripts := func(c *Cluster) {
		finish = make(chan struct{})
		c.Instrument = func(g *group.Config) { g.Scripts.Engine = heldScripts{g.Scripts.Engine, finish} }
	}
	withSetup(t, holdScripts, func(t *testing.T, c *Cluster) {
		cl := c.Client("east-1")
		defer cl.Close()
		cl.MustDo("SET", "k", strings.Repeat("x", 1<<20))
		script := c.Async("east-1", "EVAL", "return 1", "0")
		for i := range 30 {
			if v := cl.Do("GETEX", "k", "EX", "100"); len(v.Str) != 1<<20 {
				t.Errorf("GETEX %d got %.100s", i, v.Str)
				break
			}
		}
		close(finish)
		if v := <-script; v.Int != 1 {
			t.Errorf("the script got %+v", v)
		}
	}, Region{"east", 1})
}

// heldScripts is an engine whose scripts wait until a channel is closed.
type heldScripts struct {
	scripts.Engine
	until <-chan struct{}
}

func (h heldScripts) Run(
	ctx context.Context, user string, call scripts.CallFunc, sha, text string, keys, argv [][]byte,
) (resp.Value, bool) {
	<-h.until
	return h.Engine.Run(ctx, user, call, sha, text, keys, argv)
}
