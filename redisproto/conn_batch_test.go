package redisproto

import (
	"strings"
	"testing"
)

// idleBytes is what a test allows for both ends of a connection, beyond what the server has charged for it.
const idleBytes = 32 << 10

func TestPendingCallsAreChargedAndShrinkInsteadOfEvicting(t *testing.T) {
	const clients = 100
	cfg := DefaultConfig()
	cfg.MaxBuffers = 8 << 20
	for name, commands := range map[string]struct{ send, want string }{
		"calls":         {cmd("GET", "k"), "$-1\r\n"},
		"local replies": {cmd("GET", "k") + strings.Repeat(cmd("PING"), 3), "$-1\r\n+PONG\r\n+PONG\r\n+PONG\r\n"},
	} {
		t.Run(name, func(t *testing.T) {
			m := newMemBackend()
			m.block, m.inside = make(chan struct{}), make(chan struct{}, clients)
			srv, addr := start(t, cfg, m)
			pipeline := []byte(strings.Repeat(commands.send, maxCalls))
			before := liveHeap()
			var peers []peer
			for range clients {
				p := dial(t, addr)
				peers = append(peers, p)
				go p.Conn.Write(pipeline)
				<-m.inside
			}
			grown, charged := liveHeap()-before, srv.ClientBuffers()
			if grown > charged+clients*idleBytes || charged > int64(cfg.MaxBuffers) {
				t.Errorf("the pending calls take %d KiB, and %d KiB are charged", grown>>10, charged>>10)
			}

			close(m.block)
			for _, p := range peers {
				p.want(strings.Repeat(commands.want, maxCalls))
				p.Conn.Close()
			}
			if n := srv.Stats().Evicted.Load(); n != 0 {
				t.Errorf("Evicted = %d, want 0", n)
			}
			eventually(t, "all memory to be returned", func() bool { return srv.ClientBuffers() == 0 })
		})
	}
}

func TestIdleConnectionKeepsLittleAfterALongPipeline(t *testing.T) {
	const clients = 50
	for name, commands := range map[string]struct{ send, want string }{
		"calls":         {cmd("GET", "k"), "$-1\r\n"},
		"messages":      {cmd("PUBLISH", "c", "m"), ":0\r\n"},
		"local replies": {cmd("GET", "k") + cmd("PING"), "$-1\r\n+PONG\r\n"},
	} {
		t.Run(name, func(t *testing.T) {
			_, addr := start(t, DefaultConfig(), newMemBackend())
			before := liveHeap()
			var last peer
			for range clients {
				last = dial(t, addr)
				last.exchange(strings.Repeat(commands.send, maxCalls)+"PI", strings.Repeat(commands.want, maxCalls))
			}
			eventually(t, "the memory to be freed", func() bool { return liveHeap()-before < clients*idleBytes })
			last.exchange("NG\r\n", "+PONG\r\n")
		})
	}
}

func TestLongListOfArgumentsIsChargedBeforeItIsAllocated(t *testing.T) {
	const args = 100_000
	srv, addr := start(t, DefaultConfig(), newMemBackend())
	p := dial(t, addr)
	command := cmd(append([]string{"COUNT"}, make([]string, args-1)...)...)
	p.send(command[:len(command)-1])
	eventually(t, "the list to be charged", func() bool { return srv.ClientBuffers() >= args*argOverhead })
	p.exchange("\n", ":100000\r\n")
}

func TestBusyBatchReusesItsSlices(t *testing.T) {
	var pool slicePool[int]
	var s []int
	const most = 12 // the race detector makes pools drop items; without a pool, there are 12 allocations
	if n := testing.AllocsPerRun(100, func() {
		for i := range maxCalls {
			s = pool.append(s, i)
		}
		s = pool.empty(s)
	}); n >= most || cap(s) > keptSlice {
		t.Errorf("a batch takes %v allocations, and keeps room for %d calls", n, cap(s))
	}
}
