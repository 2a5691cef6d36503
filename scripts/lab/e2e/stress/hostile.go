//go:build unix

package stress

import (
	"bufio"
	"bytes"
	"context"
	"flag"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"phonond/scripts/harness/proctest"
	"phonond/scripts/harness/respclient"
)

// Hostile runs the subcommand "hostile": see [HostileClients]. It prints the well-behaved client's latency and
// the node's memory for each phase, and fails if that client gets an error or the memory exceeds the limit.
func Hostile(ctx context.Context, args []string) error {
	fs := flag.NewFlagSet("hostile", flag.ContinueOnError)
	var stress HostileClients
	fs.DurationVar(&stress.Slow, "slow", 5*time.Second, "duration of each slow-client phase; 0 skips them")
	fs.IntVar(&stress.Idle, "idle", 10_000, "number of idle `connections`")
	fs.IntVar(&stress.NonReading, "mute", 1_000, "`clients` that never read")
	fs.IntVar(&stress.Busy, "busy", 1_000, "`clients` that send commands back to back")
	garbage := fs.Int64("garbage", 1024, "`MiB` of garbage")
	fs.IntVar(&stress.Scripts, "scripts", 16, "`scripts` that loop forever or exhaust memory")
	limit := fs.Int64("limit", 1536, "limit on the node's resident memory, in `MiB`")
	program := fs.String("program", "", "`phonond` binary to test; default: build this checkout")
	timeout := fs.Duration("patience", 10*time.Minute, "timeout for the whole run")
	if err := fs.Parse(args); err != nil {
		return err
	}
	o := proctest.Options{
		Program: *program,
		Regions: []proctest.Region{{Name: "a", Nodes: 1}},
		Flags:   []string{fmt.Sprintf("--resp-output-buffer=%d", 2*LongReply)},
	}
	beyond := false
	err := withCluster(ctx, o, stress.Idle+stress.NonReading+stress.Busy, *timeout, func(ctx context.Context, c *proctest.Cluster) error {
		stress.Garbage = *garbage << 20
		return stress.Run(ctx, c.Nodes()[0], func(p Phase) {
			fmt.Println(p)
			beyond = beyond || p.Resident > *limit<<20
		})
	})
	if err == nil && beyond {
		err = fmt.Errorf("the node's memory exceeded %d MiB", *limit)
	}
	return err
}

// HostileClients stresses one node while a well-behaved client measures its latency: first with one slow client
// of each kind, then with many hostile ones.
type HostileClients struct {
	Slow       time.Duration // how long each slow client takes; 0 disables slow clients
	Idle       int           // connections that send nothing
	NonReading int           // clients that request much data and never read the replies
	Busy       int           // clients that send commands back to back, which is legitimate load
	Garbage    int64         // bytes of invalid or unterminated commands
	Scripts    int           // scripts that loop forever or exhaust memory
}

const (
	// minCommands is the minimum number of SET and GET pairs measured in a phase.
	minCommands = 1000
	// How often a client that never reads its replies requests a value, and the value's size in bytes.
	nonReaderRequests  = 400
	nonReaderValueSize = 64 << 10
	// garbageConns is how many connections send garbage at the same time.
	garbageConns = 8
	// busyTime is how long busy clients work.
	busyTime = 5 * time.Second
	// A slow reader reads a list with this many values, of this many bytes each.
	longItems = 64
	longItem  = 1 << 20
)

// LongReply is the size of the reply to the slow reader, which must fit into the node's output buffer.
const LongReply = longItems * (longItem + 32)

// Run runs the phases in order, and calls report after each. Their connections stay open during later phases.
// Only the well-behaved client's errors are returned: hostile clients are expected to fail.
func (s HostileClients) Run(ctx context.Context, n *proctest.Node, report func(Phase)) error {
	work, err := n.Dial()
	if err != nil {
		return err
	}
	defer work.Close()
	if _, err := work.Must("SET", "stress:value", strings.Repeat("x", nonReaderValueSize)); err != nil {
		return err
	}
	var held connSet
	defer held.closeAll()
	if s.Slow > 0 {
		if err := s.slow(ctx, n, work, &held, report); err != nil {
			return err
		}
	}
	var idle, nonReading, garbage atomic.Int64
	var fewest, most int64
	for _, p := range []attack{
		{func() string { return "quiet" }, func(context.Context) {}},
		{func() string { return fmt.Sprintf("%d idle connections", idle.Load()) }, func(ctx context.Context) {
			for range s.Idle {
				if held.join(ctx, n.Addr()) != nil {
					idle.Add(1)
				}
			}
		}},
		{func() string {
			return fmt.Sprintf("%d clients that never read", nonReading.Load())
		}, func(ctx context.Context) {
			asks := bytes.Repeat([]byte("*2\r\n$3\r\nGET\r\n$12\r\nstress:value\r\n"), nonReaderRequests)
			var asking sync.WaitGroup
			for range s.NonReading {
				if c := held.join(ctx, n.Addr()); c != nil {
					nonReading.Add(1)
					asking.Go(func() { c.Write(asks) }) // send as many requests as the node accepts
				}
			}
			asking.Wait()
		}},
		{func() string {
			return fmt.Sprintf("%d busy clients, %d to %d replies each", s.Busy, fewest, most)
		}, func(ctx context.Context) {
			fewest, most = s.runBusy(ctx, n)
		}},
		{func() string { return fmt.Sprintf("%d MiB of garbage", garbage.Load()>>20) }, func(ctx context.Context) {
			var sending sync.WaitGroup
			for i := range garbageConns {
				sending.Go(func() {
					r := rand.New(rand.NewPCG(uint64(i), 0))
					for garbage.Load() < s.Garbage && ctx.Err() == nil {
						sendGarbage(r, n.Addr(), &garbage)
					}
				})
			}
			sending.Wait()
		}},
		{func() string { return fmt.Sprintf("%d hostile scripts", s.Scripts) }, func(ctx context.Context) {
			var running sync.WaitGroup
			for i := range s.Scripts {
				running.Go(func() { held.eval(ctx, n.Addr(), hostileScripts[i%len(hostileScripts)]) })
			}
			running.Wait()
		}},
	} {
		if err := p.run(ctx, n, work, report); err != nil {
			return err
		}
	}
	return nil
}

// attack is one phase of hostile load. name is called afterwards, so that it can include results.
type attack struct {
	name func() string
	load func(ctx context.Context)
}

func (a attack) run(ctx context.Context, n *proctest.Node, work *proctest.Conn, report func(Phase)) error {
	seen, err := during(ctx, work, a.load)
	if err != nil {
		return fmt.Errorf("%s: %w", a.name(), err)
	}
	seen.Name = a.name()
	seen.Resident, err = n.Resident()
	if err != nil {
		return err
	}
	report(seen)
	return nil
}

// slow runs one phase for each kind of slow client.
func (s HostileClients) slow(ctx context.Context, n *proctest.Node, work *proctest.Conn, held *connSet, report func(Phase)) error {
	for range longItems {
		if _, err := work.Must("RPUSH", "stress:long", strings.Repeat("x", longItem)); err != nil {
			return err
		}
	}
	for _, a := range []attack{
		{func() string { return "one slow script" }, func(ctx context.Context) {
			held.eval(ctx, n.Addr(), "while true do end")
		}},
		{func() string {
			return "one client reads 64 MiB slowly"
		}, func(ctx context.Context) { held.readSlowly(ctx, n.Addr(), s.Slow) }},
		{func() string {
			return "one client sends an unterminated 1 MiB command"
		}, func(ctx context.Context) { held.writeSlowly(ctx, n.Addr(), s.Slow) }},
	} {
		if err := a.run(ctx, n, work, report); err != nil {
			return err
		}
	}
	_, err := work.Must("DEL", "stress:long") // keep the list out of later memory measurements
	return err
}

// runBusy runs the busy clients, and returns the fewest and the most replies that any one of them received.
func (s HostileClients) runBusy(ctx context.Context, n *proctest.Node) (fewest, most int64) {
	var all connSet
	defer all.closeAll()
	replies := make([]int64, s.Busy)
	ask := respclient.AppendCommand(nil, "INCR", "stress:busy")
	var working sync.WaitGroup
	end := time.Now().Add(busyTime)
	for i := range replies {
		conn := all.join(ctx, n.Addr())
		if conn == nil {
			continue
		}
		working.Go(func() {
			for r := bufio.NewReader(conn); time.Now().Before(end); replies[i]++ {
				if _, err := conn.Write(ask); err != nil {
					return
				}
				if _, err := respclient.Read(r); err != nil {
					return
				}
			}
		})
	}
	working.Wait()
	if s.Busy == 0 {
		return 0, 0
	}
	return slices.Min(replies), slices.Max(replies)
}

// hostileScripts loop forever or allocate without bound.
var hostileScripts = []string{
	"while true do end",
	"local s = 'x' while true do s = s .. s end",
	"local t = {} while true do t[#t + 1] = {} end",
	"return string.rep('x', 1e9)",
	"return string.find(string.rep('a', 30000), string.rep('a?', 30000) .. 'b')",
	"while true do pcall(error, 'x') end",
	"while true do redis.call('SET', KEYS[1], string.rep('x', 1e5)) end",
	"local function f() return f() + 1 end return f()",
}

// connSet is a set of connections that stay open.
type connSet struct {
	mu    sync.Mutex
	conns []net.Conn
}

// join opens a connection and adds it. It returns nil if the node accepts none.
func (c *connSet) join(ctx context.Context, addr string) net.Conn {
	conn, err := (&net.Dialer{Timeout: connectTimeout}).DialContext(ctx, "tcp", addr)
	if err != nil {
		return nil
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.conns = append(c.conns, conn)
	return conn
}

// eval runs a script, and waits until the node stops it or closes the connection.
func (c *connSet) eval(ctx context.Context, addr, script string) {
	conn := c.join(ctx, addr)
	if conn == nil {
		return
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	conn.Write(respclient.AppendCommand(nil, "EVAL", script, "1", "stress:hostile"))
	respclient.Read(bufio.NewReader(conn))
}

// readSlowly reads a long reply in small portions.
func (c *connSet) readSlowly(ctx context.Context, addr string, slow time.Duration) {
	conn := c.join(ctx, addr)
	if conn == nil {
		return
	}
	defer conn.Close()
	conn.Write(respclient.AppendCommand(nil, "LRANGE", "stress:long", "0", "-1"))
	portion := make([]byte, 64<<10)
	spreadOver(ctx, slow, LongReply/len(portion), func() error {
		_, err := io.ReadFull(conn, portion)
		return err
	})
}

// writeSlowly slowly sends the first MiB of a command with a million arguments, and never the rest.
func (c *connSet) writeSlowly(ctx context.Context, addr string, slow time.Duration) {
	conn := c.join(ctx, addr)
	if conn == nil {
		return
	}
	conn.Write([]byte("*1000000\r\n"))
	portion := bytes.Repeat([]byte("$1\r\nx\r\n"), 146) // about 1 KiB of arguments
	spreadOver(ctx, slow, 1<<10, func() error {
		_, err := conn.Write(portion)
		return err
	})
}

// spreadOver calls next the given number of times, evenly spread over the duration, and stops at the first
// error.
func spreadOver(ctx context.Context, during time.Duration, portions int, next func() error) {
	tick := time.NewTicker(during / time.Duration(portions))
	defer tick.Stop()
	for range portions {
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
		if next() != nil {
			return
		}
	}
}

func (c *connSet) closeAll() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, conn := range c.conns {
		conn.Close()
	}
}

// sendGarbage sends garbage over one connection until the node closes it.
func sendGarbage(r *rand.Rand, addr string, garbage *atomic.Int64) {
	c, err := net.DialTimeout("tcp", addr, connectTimeout)
	if err != nil {
		return
	}
	defer c.Close()
	chunk := make([]byte, 64<<10)
	for i := range chunk {
		chunk[i] = byte(r.Uint32())
	}
	opening, times := "", 1+r.IntN(200)
	switch r.IntN(4) {
	case 0: // random bytes only
	case 1:
		opening = "*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$16000000\r\n" // an unterminated command
	case 2:
		opening, chunk = "*1000000\r\n", bytes.Repeat([]byte("$1\r\nx\r\n"), 9000)
	case 3:
		chunk = bytes.Repeat([]byte("no such command\r\n"), 4000)
	}
	c.SetDeadline(time.Now().Add(connectTimeout))
	for i := range times {
		b := chunk
		if i == 0 {
			b = append([]byte(opening), chunk...)
		}
		sent, err := c.Write(b)
		garbage.Add(int64(sent))
		if err != nil {
			return // the node has closed the connection, as it should
		}
	}
}

// connectTimeout bounds a hostile client's attempt to connect, and each of its bursts of garbage.
const connectTimeout = 5 * time.Second
