package route

import (
	"bufio"
	"context"
	"net"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"phonond/cluster/internal/peer/rpc"
	"phonond/redisproto/resp"
)

// The node is partitioned at different stages of a write. After the partition heals, everything written to the
// connection arrives. The error must say "not applied" exactly for the writes that never arrive.
func TestOnlyUnsentWritesAreReportedAsNotApplied(t *testing.T) {
	for _, tc := range []struct {
		name    string
		bytes   int           // value length
		before  time.Duration // how long before the write the partition starts
		want    string
		applied bool // the write is applied after the partition heals
	}{
		{name: "no connection", bytes: 10, before: time.Minute, want: "CLUSTERDOWN"},
		{name: "a silently dead connection", bytes: 10, want: "TIMEOUT", applied: true},
		{name: "while a long frame is written", bytes: 4 << 20, want: "CLUSTERDOWN"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			bubble(t, func(r *harness) {
				r.start("e", "x")
				x, key := r.nodes["x"], r.keyIn("east", 0)
				x.do("SET", key, "old")
				r.net.Cut("e", "x")
				if tc.before > 0 {
					x.do("GET", key) // makes the node detect the dead connection
					time.Sleep(tc.before)
				}
				if v := x.do("SET", key, strings.Repeat("x", tc.bytes)); !strings.HasPrefix(v.Str, tc.want+" ") {
					t.Errorf("SET = %+v, want a %s error", v, tc.want)
				}
				r.net.HealAll()
				time.Sleep(time.Minute)
				if v := r.nodes["e"].do("STRLEN", key); (v.Int != 3) != tc.applied {
					t.Errorf("STRLEN after healing = %d, which contradicts the error of the SET", v.Int)
				}
			})
		})
	}
}

// Requests normally wait for a leader, but fail immediately once a quorum has been unreachable for a while.
func TestPartitionedNodeFailsFast(t *testing.T) {
	bubble(t, func(r *harness) {
		r.start("e", "x")
		x, key := r.nodes["x"], r.keyIn("east", 0)
		ask := func(most time.Duration, args ...string) resp.Value {
			t.Helper()
			began := time.Now()
			v := x.do(args...)
			if took := time.Since(began); took > most {
				t.Errorf("%v = %+v took too long: %v", args, v, took)
			}
			return v
		}
		cut := func(v resp.Value) bool {
			return strings.HasPrefix(v.Str, "CLUSTERDOWN ") && strings.Contains(v.Str, "partitioned")
		}
		ask(time.Second, "SET", key, "0")
		for range 2 {
			r.net.Cut("e", "x")
			ask(10*time.Second, "INCR", key) // this INCR may have been applied
			for range 100 {
				if v := ask(0, "INCR", key); !cut(v) {
					t.Fatalf("INCR = %+v, want the partition error", v)
				}
				if v := ask(0, "GET", key); !cut(v) {
					t.Fatalf("GET = %+v, want the partition error", v)
				}
				if v, _ := x.Wait(context.Background(), calls([]string{"BLPOP", "{" + key + "}list", "0"})[0], ignoreStall); !cut(v) {
					t.Fatalf("BLPOP = %+v, want the partition error", v)
				}
				time.Sleep(100 * time.Millisecond)
			}
			time.Sleep(time.Minute) // with no requests, the node forgets its failed dials
			if v := ask(rpc.DialTimeout+time.Second, "INCR", key); !cut(v) {
				t.Errorf("INCR after an idle minute = %+v, want the partition error", v)
			}
			r.net.HealAll()
			time.Sleep(time.Minute)
			if v := ask(time.Second, "INCR", key); v.IsError() {
				t.Errorf("INCR a minute after healing = %+v, want success", v)
			}
		}
		if v := ask(time.Second, "GET", key); v.Str != "4" { // four INCRs: two in flight when a partition started, two after healing
			t.Errorf("counter = %+v, want 4", v)
		}
	})
}

// No request fails if the partition heals within half the request timeout.
func TestShortPartitionFailsNoRequest(t *testing.T) {
	bubble(t, func(r *harness) {
		r.start("e", "x")
		x, key := r.nodes["x"], r.keyIn("east", 0)
		x.do("SET", key, "0")
		for range 20 {
			r.net.Cut("e", "x")
			time.AfterFunc(4*time.Second, r.net.HealAll)
			for range 10 {
				if v := x.do("INCR", key); v.IsError() {
					t.Fatalf("INCR during a short partition = %+v, want success", v)
				}
				time.Sleep(time.Second)
			}
		}
	})
}

func TestLeaderIsReachedWhileThePlannedVotersAreDown(t *testing.T) {
	bubble(t, func(r *harness) {
		r.start("e", "w", "x")
		x, key := r.nodes["x"], r.keyIn("east", 0)
		metadataOf(x.cfg).voters = func(string) []string { return []string{"w"} }
		r.net.Cut("w", "x")
		for !x.isPartitioned("east") {
			x.probeVoters("east")
			time.Sleep(100 * time.Millisecond)
		}
		x.do("GET", key) // may fail, because the leader has not been heard from yet
		time.Sleep(100 * time.Millisecond)
		if v := x.do("INCR", key); v.Int != 1 {
			t.Errorf("INCR = %+v, want 1", v)
		}
		list := "{" + key + "}list"
		x.do("RPUSH", list, "v")
		if v, _ := x.Wait(context.Background(), calls([]string{"BLPOP", list, "0"})[0], ignoreStall); len(v.Elems) != 2 {
			t.Errorf("BLPOP = %+v, want the element", v)
		}
	})
}

func TestBlockingCallFailsFastBesideADeposedLeader(t *testing.T) {
	bubble(t, func(r *harness) {
		r.start("e", "w", "x", "deposed")
		x := r.nodes["x"]
		metadataOf(x.cfg).voters = func(string) []string { return []string{"deposed", "e", "w"} }
		metadataOf(x.cfg).leaderCandidates, x.leaders["east"] = metadataOf(x.cfg).voters, "deposed"
		r.net.Cut("w", "x")
		r.net.Cut("e", "x")
		for !x.isPartitioned("east") || !x.peers.Peer("deposed").Alive() {
			x.probeVoters("east")
			time.Sleep(20 * time.Millisecond)
		}
		ctx, cancel := context.WithTimeout(context.Background(), time.Second)
		defer cancel()
		if v, _ := x.Wait(ctx, calls([]string{"BLPOP", r.keyIn("east", 0), "0"})[0], ignoreStall); !strings.Contains(v.Str, "partitioned") {
			t.Errorf("BLPOP = %+v, want the error for a partition", v)
		}
	})
}

// go-redis must reconnect after the error: that helps because one address may resolve to several nodes.
func TestGoRedisReconnectsAfterPartitionError(t *testing.T) {
	for _, tc := range []struct {
		err   error
		dials int
	}{{errPartitioned, 2}, {errNoLeader, 1}} {
		dials := 0
		errReply := (&Error{Group: "east", Request: 1, Cause: tc.err}).Reply().Str
		client := redis.NewClient(&redis.Options{
			Protocol:   2,
			MaxRetries: 1,
			Dialer: func(context.Context, string, string) (net.Conn, error) {
				dials++
				here, there := net.Pipe()
				go serveErrors(there, "-"+errReply)
				return here, nil
			},
		})
		if err := client.Set(context.Background(), "key", "value", 0).Err(); err == nil || err.Error() != errReply {
			t.Errorf("SET returned %v, want the server's error", err)
		}
		client.Close()
		if dials != tc.dials {
			t.Errorf("client dialed %d times after %q, want %d", dials, errReply, tc.dials)
		}
	}
}

// serveErrors is a fake Redis server that replies to SET with line, and to all other commands with an error.
func serveErrors(c net.Conn, line string) {
	defer c.Close()
	for in := bufio.NewScanner(c); in.Scan(); {
		words, _ := strconv.Atoi(strings.TrimPrefix(in.Text(), "*"))
		answer := "-ERR unknown command"
		for range 2 * words { // a length line precedes each argument
			in.Scan()
			if strings.EqualFold(in.Text(), "set") {
				answer = line
			}
		}
		c.Write([]byte(answer + "\r\n"))
	}
}
