package integration

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"phonond/cluster/config"
	"phonond/cluster/test/clustertest"
	"phonond/redisproto/feature"
	"phonond/redisproto/replybudget"
	"phonond/redisproto/resp"
)

// replyLimits leave room for one reply of hugeValue bytes, or for a few of largeValue.
var replyLimits = replybudget.Limits{Total: 4 << 20, Part: 256 << 10, Small: 16 << 10, Free: 1 << 10, Turns: 1}

const largeValue, hugeValue = 200 << 10, 3 << 20

// withSmallReplyBudget runs a test on a cluster that spreads its keys. Afterwards, all budgets must have been returned.
func withSmallReplyBudget(t *testing.T, test func(t *testing.T, c *Cluster), regions ...Region) {
	prepare := func(c *Cluster) {
		c.ReplyLimits = replyLimits
		c.Configure = func(conf *config.Config) {
			clustertest.Spread(conf)
			conf.RESP.OutputBuffer = 1 << 20
		}
	}
	withSetup(t, prepare, func(t *testing.T, c *Cluster) {
		c.asClient(c.Names()[0], func(client *Client) { c.WaitLevel(client) })
		test(t, c)
		c.Wait("all memory for replies to be returned", func() bool {
			return !slices.ContainsFunc(c.Names(), func(name string) bool {
				return c.Node(name) != nil && c.Node(name).ReplyUsage().Held() != 0
			})
		})
	}, regions...)
}

func (c *Cluster) asClient(node string, f func(client *Client)) {
	client := c.Client(node)
	defer client.Close()
	f(client)
}

// leaderAndFollower returns two nodes of a cluster with the single region "solo".
func (c *Cluster) leaderAndFollower() []string {
	leader := c.Leader("solo")
	return []string{leader, slices.DeleteFunc(c.Names(), func(name string) bool { return name == leader })[0]}
}

func TestPipelineFarAboveTheReplyBudgetRunsInOrder(t *testing.T) {
	t.Parallel()
	withSmallReplyBudget(t, func(t *testing.T, c *Cluster) {
		keys := []string{c.keyIn("east"), c.keyIn("west")}
		for _, mode := range []string{"READWRITE", "READONLY"} {
			for _, node := range c.Names() {
				c.asClient(node, func(client *Client) {
					client.MustDo(mode)
					client.MustDo("MSET", keys[0], strings.Repeat("e", largeValue), keys[1], strings.Repeat("w", largeValue))
					// Each write changes a length, so the replies show a call that has run twice, early or late.
					var commands [][]string
					var want []int
					lengths := []int{largeValue, largeValue}
					for i := range 30 {
						k := i / 2 % 2
						switch {
						case i%7 == 6 && mode == "READWRITE":
							lengths[k]++
							commands, want = append(commands, []string{"APPEND", keys[k], "x"}), append(want, lengths[k])
						case i%11 == 10 && mode == "READWRITE":
							commands, want = append(commands, []string{"MGET", keys[0], keys[1]}), append(want, lengths[0]+lengths[1])
						}
						commands = append(commands, []string{"GET", keys[k]}, []string{"ECHO", strings.Repeat("x", i)})
						want = append(want, lengths[k], i)
					}
					for i, v := range client.Pipeline(commands...) {
						got := int(v.Int) + len(v.Str)
						for _, e := range v.Elems {
							got += len(e.Str)
						}
						if got != want[i] {
							t.Fatalf("%s on %s, command %d (%s): length %d (%.40q), want %d",
								mode, node, i, commands[i][0], got, v.Str, want[i])
						}
					}
				})
			}
		}
	}, twoByTwo...)
}

func TestLargeReadsOfManyClientsTakeTurns(t *testing.T) {
	t.Parallel()
	withSmallReplyBudget(t, func(t *testing.T, c *Cluster) {
		c.asClient("solo-1", func(client *Client) { client.MustDo("SETRANGE", "k", strconv.Itoa(hugeValue-1), "x") })
		var readers sync.WaitGroup
		for i := range 12 {
			client := c.Client(c.Names()[i%3])
			readers.Go(func() {
				defer client.Close()
				commands := [][]string{{"GET", "k"}, {"MULTI"}, {"GET", "k"}, {"EXEC"}}
				got, err := client.TryPipeline(commands)
				if err != nil || len(got[0].Str) != hugeValue || got[3].Size() < hugeValue {
					t.Errorf("client %d: error %v, replies %.200s", i, err, fmt.Sprint(got))
				}
			})
		}
		readers.Wait()
	}, Region{"solo", 3})
}

func TestReplyThatCanNeverFitGetsAnError(t *testing.T) {
	t.Parallel()
	withSmallReplyBudget(t, func(t *testing.T, c *Cluster) {
		for _, node := range c.leaderAndFollower() {
			c.asClient(node, func(client *Client) {
				client.MustRun("SETRANGE k "+strconv.Itoa(hugeValue-1)+" x", "SADD s m")
				got := client.Pipeline([]string{"SCARD", "s"}, []string{"MGET", "k", "k"}, []string{"SRANDMEMBER", "s", "-1000000"},
					[]string{"STRLEN", "k"}, []string{"MULTI"}, []string{"GET", "k"}, []string{"GET", "k"}, []string{"EXEC"})
				if got[0].Int != 1 || !got[1].Is(resp.ErrReplyTooLarge) || !got[2].Is(resp.ErrReplyTooLarge) || got[3].Int != hugeValue {
					t.Errorf("pipeline on %s: %.400s", node, fmt.Sprint(got[:4]))
				}
				if exec := got[7]; !exec.IsError() || !strings.Contains(exec.Str, "read less at a time") {
					t.Errorf("EXEC on %s: kind %d, %q", node, exec.Kind, exec.Str)
				}
			})
		}
	}, Region{"solo", 3})
}

// A node answers a command such as EVENTS itself, while it writes the reply to EXEC.
func TestTransactionDoesNotWaitForTheMemoryOfItsOwnReplies(t *testing.T) {
	t.Parallel()
	withSmallReplyBudget(t, func(t *testing.T, c *Cluster) {
		c.asClient(c.Leader("solo"), func(client *Client) {
			client.MustDo("SETRANGE", "k", strconv.Itoa(hugeValue-1), "x")
			for i := range 200 {
				client.MustDo("LOCK.ACQUIRE", fmt.Sprint("lock", i), strings.Repeat("o", 1000), "600000")
			}
			get, events := []string{"GET", "k"}, []string{"EVENTS", "lock*", "FROM", "0", "COUNT", "1000"}
			exec := func(commands ...[]string) []resp.Value {
				return client.Pipeline(slices.Concat([][]string{{"MULTI"}}, commands, [][]string{{"EXEC"}})...)[len(commands)+1].Elems
			}

			began := time.Now()
			replies := exec(slices.Repeat([][]string{events}, 30)...)
			if i := slices.IndexFunc(replies, resp.Value.IsError); i >= 0 || len(replies) != 30 {
				t.Errorf("got %d replies, with an error at %d", len(replies), i)
			}
			if replies = exec(events, get); !replies[0].Is(resp.ErrReplyMemoryBusy) || len(replies[1].Str) != hugeValue {
				t.Errorf("before a reply that takes the whole budget, EVENTS got %.100q", replies[0].Str)
			}
			if took := time.Since(began); took > time.Second {
				t.Errorf("the transactions took %v", took)
			}
		})
	}, Region{"solo", 3})
}

func TestClientsThatNeverReadLoseTheReplyBudget(t *testing.T) {
	t.Parallel()
	withSmallReplyBudget(t, func(t *testing.T, c *Cluster) {
		for _, node := range c.leaderAndFollower() {
			client := c.Client(node)
			client.MustDo("SETRANGE", "k", strconv.Itoa(hugeValue-1), "x")
			var mute []*Client
			for range 5 {
				mute = append(mute, c.Client(node))
				mute[len(mute)-1].Send("GET", "k")
			}
			c.Wait("the clients to queue", func() bool { return c.Node(node).ReplyUsage().Waiting >= 4 })

			began := time.Now()
			client.MustRun("SET lock v", "GET lock", "GETRANGE k 0 10000")
			if took := time.Since(began); took > 200*time.Millisecond {
				t.Errorf("%s: small commands took %v behind the queue", node, took)
			}
			if v := client.Do("GET", "k"); len(v.Str) != hugeValue || time.Since(began) > 15*time.Second {
				t.Errorf("%s: large read returned %.60q after %v", node, v.Str, time.Since(began))
			}
			for _, m := range append(mute, client) {
				m.Close()
			}
		}
	}, Region{"solo", 3})
}

// The replies to writes cannot wait for the budget, so several of them overdraw it.
func TestClientsThatReadOutlastAnOverdrawnReplyBudget(t *testing.T) {
	t.Parallel()
	withSmallReplyBudget(t, func(t *testing.T, c *Cluster) {
		node := c.Leader("solo")
		c.asClient(node, func(client *Client) { client.MustDo("SETRANGE", "k", strconv.Itoa(hugeValue-1), "x") })
		var clients []*Client
		for range 2 {
			client := c.Client(node)
			defer client.Close()
			client.Send("GETEX", "k", "PERSIST")
			clients = append(clients, client)
		}
		time.Sleep(150 * time.Millisecond) // in virtual time; a client may pause for 250 ms
		if held := c.Node(node).ReplyUsage().Held(); held <= replyLimits.Total {
			t.Fatalf("the replies take %d bytes, which the budget has", held)
		}
		for i, client := range clients {
			if v, err := client.Next(); len(v.Str) != hugeValue {
				t.Errorf("client %d got %.60q and the error %v", i, v.Str, err)
			}
		}
	}, Region{"solo", 3})
}

func TestBlockedReadsThatWakeTogetherShareTheReplyBudget(t *testing.T) {
	t.Parallel()
	withSmallReplyBudget(t, func(t *testing.T, c *Cluster) {
		var replies []<-chan resp.Value
		for i := range 6 {
			replies = append(replies, c.StartWaiter(c.Names()[i%3], "XREAD", "BLOCK", "0", "STREAMS", "x", "$"))
		}
		leader := c.Node(c.Leader("solo"))
		before := leader.ReplyUsage().Taken
		c.asClient("solo-1", func(client *Client) { client.MustDo("XADD", "x", "*", "f", strings.Repeat("v", hugeValue)) })
		for i, reply := range replies {
			if v := clustertest.AwaitReply(t, "XREAD", reply); v.Size() < hugeValue {
				t.Errorf("client %d got %v", i, v)
			}
		}
		if taken := leader.ReplyUsage().Taken - before; taken < 5*hugeValue {
			t.Errorf("the leader was charged %d bytes for six replies of %d", taken, hugeValue)
		}
	}, Region{"solo", 3})
}

func TestReplyBudgetIsReturnedAfterFailoversAndDisconnects(t *testing.T) {
	t.Parallel()
	withSmallReplyBudget(t, func(t *testing.T, c *Cluster) {
		c.asClient("solo-1", func(client *Client) { client.MustDo("SETRANGE", "k", strconv.Itoa(hugeValue-1), "x") })
		for _, fault := range []func(leader, follower string){
			func(_, follower string) { c.Transfer("solo", follower) },
			func(_, follower string) { c.Crash(follower); c.Start(follower) },
			func(leader, _ string) { c.Crash(leader); c.Start(leader) },
		} {
			nodes := c.leaderAndFollower()
			var clients []*Client
			for i := range 6 {
				client := c.Client(c.Names()[i%3])
				client.Send("GET", "k")
				client.Send("GETEX", "k", "PERSIST")
				clients = append(clients, client)
			}
			c.Wait("a queue", func() bool { return c.Node(nodes[0]).ReplyUsage().Waiting > 0 })
			fault(nodes[0], nodes[1])
			for _, client := range clients {
				client.Close()
			}
			c.WaitReady(c.Names()...)
		}
	}, Region{"solo", 3})
}

// Until an upgrade has finished, leaders are not asked to stop early.
func TestLongPipelineOfReadsSucceedsBeforeTheUpgradeHasFinished(t *testing.T) {
	t.Parallel()
	prepare := func(c *Cluster) { c.ReplyLimits, c.Level = replyLimits, feature.Lowest }
	withSetup(t, prepare, func(t *testing.T, c *Cluster) {
		c.asClient(c.leaderAndFollower()[1], func(client *Client) {
			client.MustDo("SET", "k", strings.Repeat("v", largeValue))
			for i, v := range client.Pipeline(slices.Repeat([][]string{{"GET", "k"}}, 60)...) {
				if len(v.Str) != largeValue {
					t.Fatalf("reply %d: %.80q", i, v.Str)
				}
			}
		})
	}, Region{"solo", 3})
}
