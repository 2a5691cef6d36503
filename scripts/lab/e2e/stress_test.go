package e2e

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"phonond/scripts/harness/proctest"
	"phonond/scripts/lab/e2e/stress"
)

// Parameters of TestNodesSurviveGarbageOnEveryPort.
const (
	halfOpen    = 40 // connections to each port that send a few bytes and then stall
	attackers   = 2  // senders for each port and protocol
	maxGarbage  = 4096
	attackPause = 5 * time.Millisecond // pause between two inputs, so that the machine is not overloaded
)

// malformedPrefixes pass a port's first checks, and then announce impossible lengths.
var malformedPrefixes = [][]byte{
	nil,
	// RESP: huge array and string lengths
	[]byte("*1000000000\r\n"),
	[]byte("*2\r\n$3\r\nGET\r\n$2147483647\r\n"),
	[]byte("*-7\r\n"),
	[]byte("*3\r\n$-9\r\n"),
	[]byte("*1\r\n$99999999999999999999\r\n"),
	bytes.Repeat([]byte("*1\r\n"), 2000),
	bytes.Repeat([]byte("a"), 100<<10),
	[]byte("GET / HTTP/1.1\r\nHost: localhost\r\n\r\n"),
	[]byte("\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03"),
	[]byte("*2\r\n$5\r\nHELLO\r\n$1\r\n9\r\n"),
	[]byte("*3\r\n$7\r\nEVALSHA\r\n$0\r\n\r\n$10\r\n9999999999\r\n"),
	// peer protocol: magic, version, service, cluster, epoch, names
	[]byte("PHND"),
	append([]byte("PHND\x01\x03"), make([]byte, 24)...),
	append([]byte("PHND\x01\x01"), bytes.Repeat([]byte{0xff}, 60)...),
	append(append([]byte("PHND\x01\x03"), make([]byte, 24)...), "\x00\x01a\x09us-east-1\x00\xff\xff\xff\xff"...),
	append(append([]byte("PHND\x01\x02"), make([]byte, 24)...), "\x00\x0bus-east-1-1\x09us-east-1\x0bus-east-1-2\xff\xff\xff\xff"...),
	// memberlist: message types, and msgpack with huge lengths
	{0}, {1}, {2, 0xdf, 0xff, 0xff, 0xff, 0xff}, {6, 0xdd, 0xff, 0xff, 0xff, 0xff}, {7, 0xff}, {9, 0x93},
	{12, 0xff, 0xff}, {244, 8, 'p', 'r', 'o', 'c', 't', 'e', 's', 't', 6, 0x83},
}

// malformedInput returns one of malformedPrefixes followed by random bytes.
func malformedInput(r *rand.Rand) []byte {
	b := bytes.Clone(malformedPrefixes[r.IntN(len(malformedPrefixes))])
	tail := make([]byte, r.IntN(maxGarbage))
	for i := range tail {
		tail[i] = byte(r.Uint32())
	}
	if len(tail) > 8 && r.IntN(2) == 0 {
		binary.BigEndian.PutUint32(tail, r.Uint32()) // the node may read these bytes as a length prefix
	}
	return append(b, tail...)
}

// TestNodesSurviveGarbageOnEveryPort sends garbage to every port of every node for PHONOND_SECONDS, under a
// counter workload. No node may crash, and no client may see an error.
func TestNodesSurviveGarbageOnEveryPort(t *testing.T) {
	c := start(t)
	load := startLoad(t, "hostile", c.Nodes())
	ctx, cancel := context.WithTimeout(t.Context(), time.Duration(number(t, "PHONOND_SECONDS", 4))*time.Second)
	defer cancel()
	var attack sync.WaitGroup
	var sent atomic.Int64
	seed := uint64(0)
	for _, n := range c.Nodes() {
		for _, target := range []struct{ network, addr string }{
			{"tcp", n.RESP}, {"tcp", n.Cluster}, {"tcp", n.Gossip}, {"udp", n.Gossip}, {"tcp", n.HTTP},
		} {
			for range attackers {
				seed++
				r := rand.New(rand.NewPCG(seed, 0))
				attack.Go(func() { sendMalformed(ctx, r, target.network, target.addr, &sent) })
			}
			if target.network == "tcp" {
				attack.Go(func() { holdHalfOpen(ctx, target.addr) })
			}
		}
	}
	attack.Wait()
	must(t, load.Progress(within(t, timeout), steady))
	if err := load.Stop(); err != nil {
		t.Errorf("a client got an error: %v", err)
	}
	must(t, load.Check(c.Nodes()[0].RESP))
	awaitConvergence(t, c)
	for _, n := range c.Nodes() {
		if !n.Running() {
			t.Errorf("node %s has exited", n.ID)
		}
	}
	if sent.Load() == 0 {
		t.Error("nothing was sent")
	}
	t.Logf("%d malformed inputs, %d increments meanwhile", sent.Load(), load.Acked())
}

// sendMalformed sends malformed input, each on a new connection, until ctx is done.
func sendMalformed(ctx context.Context, r *rand.Rand, network, addr string, sent *atomic.Int64) {
	for ctx.Err() == nil {
		c, err := net.Dial(network, addr)
		if err == nil {
			b := malformedInput(r)
			if network == "udp" {
				b = b[:min(len(b), 60<<10)]
			}
			c.SetDeadline(time.Now().Add(time.Second))
			if _, err := c.Write(b); err == nil { // a write fails if the node has closed the connection, as it should
				sent.Add(1)
			}
			c.Close()
		}
		proctest.Sleep(ctx, attackPause)
	}
}

// holdHalfOpen keeps connections open that have sent only a part of a command.
func holdHalfOpen(ctx context.Context, addr string) {
	for i := range halfOpen {
		c, err := net.Dial("tcp", addr)
		if err != nil {
			continue
		}
		defer c.Close()
		b := malformedPrefixes[i%len(malformedPrefixes)]
		fmt.Fprintf(c, "%s", b[:len(b)/2])
	}
	<-ctx.Done()
}

// TestHostileClientsDoNotStarveOthers is a short version of "make hostile": hostile clients must neither block
// other clients nor exhaust the memory.
func TestHostileClientsDoNotStarveOthers(t *testing.T) {
	const limit = 512 << 20
	c := startRegions(t, []proctest.Region{{Name: "a", Nodes: 1}}, "--resp-max-buffers=32mb")
	hostile := stress.HostileClients{Idle: 300, NonReading: 50, Busy: 100, Garbage: 32 << 20, Scripts: 3}
	must(t, hostile.Run(within(t, timeout), c.Nodes()[0], func(p stress.Phase) {
		t.Log(p)
		if p.Resident > limit {
			t.Errorf("the node uses more than %d MiB", limit>>20)
		}
	}))
}

// TestLockWaitersAreGrantedInFIFOOrder is a short version of "make waiters".
func TestLockWaitersAreGrantedInFIFOOrder(t *testing.T) {
	r, err := stress.LockQueue{Waiters: 400, Killed: 100}.Run(within(t, timeout), start(t), func(s string) { t.Log(s) })
	must(t, err)
	if r.Granted != 300 || r.OutOfOrder != 0 || r.LeakedHolders != 0 {
		t.Errorf("%+v", r)
	}
	if r.Entries > 2*int64(r.Granted) {
		t.Errorf("%d entries for %d grants", r.Entries, r.Granted)
	}
}

// TestSessionKeepAlivesWriteNoLogEntries is a short version of "make sessions".
func TestSessionKeepAlivesWriteNoLogEntries(t *testing.T) {
	l := stress.ManySessions{Sessions: 500, Conns: 16, TTL: 12 * time.Second, Keep: 10 * time.Second, Locks: true}
	r, err := l.Run(within(t, timeout), startRegions(t, []proctest.Region{{Name: "east", Nodes: 3}}))
	must(t, err)
	if r.KeepAlives < 2*l.Sessions {
		t.Errorf("sent %d keep-alives, want at least two per session", r.KeepAlives)
	}
	if r.Entries > 50 { // allow for elections and clock ticks
		t.Errorf("%d log entries for %d keep-alives", r.Entries, r.KeepAlives)
	}
}
