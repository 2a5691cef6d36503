package redisproto

import (
	"os"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"phonond/redisproto/respcodec"
)

// eventLoop serves request-response clients that send only simple commands. In each iteration, one goroutine
// reads from all ready clients, passes their commands to the backend in batches, and writes the replies. That
// needs far fewer wake-ups than a goroutine per client, and yields larger log entries.
//
// A client gets its own goroutine if it subscribes, blocks, is in a transaction, sends long pipelines or does not
// read its replies, and for its TLS handshake. The event loop never blocks on a client.
//
// The event loop owns a client while loopState.idle is true. Whoever swaps idle to false takes ownership.
type eventLoop struct {
	srv    *Server
	begin  sync.Once // starts the loop on first use: a simulated server must not block on the real network
	ends   sync.WaitGroup
	epoll  int             // the epoll instance that watches the clients' sockets
	wakeFD *os.File        // watches epoll while the event loop sleeps; nil if it is not running
	wait   syscall.RawConn // raw access to wakeFD, for blocking in Go's poller

	// Only the runner, the goroutine currently running the event loop, uses these fields.
	events        []unix.EpollEvent
	ready         []*Client      // the clients of events
	args          respcodec.Slab // memory for the arguments of commands
	input         []byte         // unused part of the read buffer; bytes are never overwritten
	iteration     int64          // number of the latest iteration
	served        int            // clients served in the latest iteration
	again         int            // clients served in both of the last two iterations
	activeClients int            // distinct clients served in the last two iterations
	lastWrite     int64          // the latest iteration with a batch of writes
	histories     map[BatchKey]*batchHistory

	// busyIteration is the iteration in which the loop's goroutine is waiting for the backend, or 0. If that
	// takes too long, the watchdog resets it and starts another goroutine to run the loop.
	busyIteration  atomic.Int64
	ranBatch       atomic.Bool // a batch has started since the watchdog's last check, and has not woken it
	watchdogParked atomic.Bool // the watchdog is waiting for watchdogWake
	watchdogWake   chan struct{}
	closed         chan struct{}
}

const (
	maxEvents = 1024
	// maxLoopRead is the size of one read. A client that sends this much gets its own goroutine.
	maxLoopRead = 4 << 10
	inputSize   = 64 << 10
	// maxBatchBytes is the approximate size limit of a batch. It is below that of a log entry.
	maxBatchBytes = 128 << 10
	// Clients answered together tend to send again together. So gather briefly waits for those that are not
	// ready: see [eventLoop.awaitedClients].
	gatherPause  = 60 * time.Microsecond
	gatherPauses = 3
	// It waits for all of manyClients or more, if one of the last recentIterations had writes.
	manyClients      = 4
	recentIterations = 3
	// gatherPolls bounds an iteration even if clients keep sending commands that need no backend.
	gatherPolls = 20
	// watchdogInterval is how often the watchdog checks whether the event loop is stuck in one batch.
	watchdogInterval = 5 * time.Millisecond
	// If a batch takes slowBatch or longer, the next one with the same batch key runs in its own goroutine.
	slowBatch = 4 * time.Millisecond
)

func (l *eventLoop) start() {
	epoll, err := unix.EpollCreate1(unix.EPOLL_CLOEXEC)
	l.epoll = epoll
	if err == nil {
		if err = l.openWakeFD(); err != nil {
			unix.Close(epoll)
		}
	}
	if err != nil {
		l.srv.cfg.Logger.Warn("cannot start the event loop; falling back to one goroutine per client, which is slower",
			"error", os.NewSyscallError("epoll", err))
		return
	}
	l.events = make([]unix.EpollEvent, maxEvents)
	l.histories = map[BatchKey]*batchHistory{}
	l.ready = make([]*Client, maxEvents)
	l.watchdogWake = make(chan struct{}, 1)
	l.closed = make(chan struct{})
	l.ends.Go(l.run)
	l.ends.Go(l.watchdog)
}

// close stops the event loop, which must have no clients left.
func (l *eventLoop) close() {
	// Wait for a start that is in progress, and prevent a later one.
	l.begin.Do(func() {})
	if l.wakeFD != nil {
		close(l.closed)
		l.wakeFD.Close()
		l.ends.Wait()
		unix.Close(l.epoll)
	}
}

// run runs the event loop until it is closed or the watchdog has started a replacement goroutine.
func (l *eventLoop) run() {
	for {
		batches, ok := l.gather()
		if !ok {
			return
		}
		inline := l.pickInline(batches)
		if inline == nil {
			continue
		}

		number := l.iteration // copy l.iteration, because a replacement goroutine may advance it meanwhile
		l.busyIteration.Store(number)
		if l.watchdogParked.CompareAndSwap(true, false) {
			l.watchdogWake <- struct{}{}
		} else {
			l.ranBatch.Store(true)
		}
		l.execute(inline)
		// If the swap fails, the watchdog has given the loop to another goroutine during the batch.
		if !l.busyIteration.CompareAndSwap(number, 0) {
			return
		}
	}
}

// pickInline returns the batch, if any, to execute on the event loop's own goroutine: one that is expected to
// be fast and has more than half of the active clients. It starts a goroutine for every other batch.
func (l *eventLoop) pickInline(batches []*loopBatch) (inline *loopBatch) {
	for _, b := range batches {
		if time.Duration(b.history.took.Load()) < slowBatch && 2*len(b.clients) > l.activeClients {
			inline = b
		}
	}
	for _, b := range batches {
		if b != inline {
			go l.execute(b)
		}
	}
	return inline
}

// watchdog restarts the event loop on a new goroutine whenever the current one is stuck in the backend, so that
// no client waits much longer than watchdogInterval for the commands of others.
func (l *eventLoop) watchdog() {
	tick := time.NewTicker(watchdogInterval)
	defer tick.Stop()
	last := int64(0)
	for {
		select {
		case <-tick.C:
		case <-l.closed:
			return
		}

		busy := l.busyIteration.Load()
		// The loop is stuck if two consecutive ticks find it in the same batch.
		if busy != 0 && busy == last && l.busyIteration.CompareAndSwap(busy, 0) {
			l.ends.Go(l.run)
		}
		last = busy
		// A single command must not keep waking this goroutine long after its reply.
		if l.ranBatch.Swap(false) || busy != 0 {
			continue
		}
		tick.Stop()
		if !l.parkWatchdog() {
			return
		}
		tick.Reset(watchdogInterval)
	}
}

// parkWatchdog blocks until the event loop runs a batch. It returns false if the loop is closed first.
func (l *eventLoop) parkWatchdog() bool {
	l.watchdogParked.Store(true)
	// A failed swap means that a batch has started and is waking the watchdog.
	if l.busyIteration.Load() != 0 && l.watchdogParked.CompareAndSwap(true, false) {
		return true
	}
	select {
	case <-l.watchdogWake:
		return true
	case <-l.closed:
		return false
	}
}
