package redisproto

import (
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"

	"phonond/redisproto/command"
	"phonond/redisproto/internal/clientconn"
	"phonond/redisproto/resp"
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
	input         []byte                     // unused part of the read buffer; bytes are never overwritten
	iteration     int64                      // number of the latest iteration
	served        int                        // clients served in the latest iteration
	again         int                        // clients served in both of the last two iterations
	activeClients int                        // distinct clients served in the last two iterations
	batchTimes    map[BatchKey]*atomic.Int64 // duration of the latest batch per key, in nanoseconds

	// busyIteration is the iteration in which the loop's goroutine is waiting for the backend, or 0. If that
	// takes too long, the watchdog resets it and starts another goroutine to run the loop.
	busyIteration  atomic.Int64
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
	// Clients answered together tend to send again together. If fewer than three quarters of the active clients
	// are ready, gather briefly waits for the rest.
	gatherPause  = 60 * time.Microsecond
	gatherPauses = 3
	// gatherPolls bounds an iteration even if clients keep sending commands that need no backend.
	gatherPolls = 20
	// watchdogInterval is how often the watchdog checks whether the event loop is stuck in one batch.
	watchdogInterval = 5 * time.Millisecond
	// If a batch takes slowBatch or longer, the next one with the same batch key runs in its own goroutine.
	slowBatch = 4 * time.Millisecond
	// adoptAfter is the number of consecutive simple pipelines after which the event loop adopts a client.
	adoptAfter = 4
)

// loopState is the event loop's per-client state.
type loopState struct {
	idle        atomic.Bool
	readPending atomic.Bool // bytes arrived while the client was not idle
	timer       *time.Timer // fires when the client's idle timeout expires
	iteration   int64       // the last iteration that served the client
}

func (l *eventLoop) start() {
	epoll, err := unix.EpollCreate1(unix.EPOLL_CLOEXEC)
	l.epoll = epoll
	if err == nil {
		if err = l.openWakeFD(); err != nil {
			unix.Close(epoll)
		}
	}
	if err != nil {
		l.srv.cfg.Logger.Warn("cannot start the event loop; falling back to one goroutine per client, which is slower", "error", os.NewSyscallError("epoll", err))
		return
	}
	l.events = make([]unix.EpollEvent, maxEvents)
	l.batchTimes = map[BatchKey]*atomic.Int64{}
	l.watchdogWake = make(chan struct{}, 1)
	l.closed = make(chan struct{})
	l.ends.Go(l.run)
	l.ends.Go(l.watchdog)
}

// openWakeFD creates the outer epoll instance on which Go's poller waits while the event loop sleeps. It is
// disarmed while the event loop is busy; otherwise each arriving command would wake a thread needlessly.
func (l *eventLoop) openWakeFD() error {
	fd, err := unix.EpollCreate1(unix.EPOLL_CLOEXEC)
	if err != nil {
		return err
	}
	if err = unix.SetNonblock(fd, true); err == nil {
		err = unix.EpollCtl(fd, unix.EPOLL_CTL_ADD, l.epoll, &unix.EpollEvent{Events: unix.EPOLLONESHOT})
	}
	if err != nil {
		unix.Close(fd)
		return err
	}
	l.wakeFD = os.NewFile(uintptr(fd), "bell")
	l.wait, err = l.wakeFD.SyscallConn()
	return err
}

// close stops the event loop, which must have no clients left.
func (l *eventLoop) close() {
	l.begin.Do(func() {})
	if l.wakeFD != nil {
		close(l.closed)
		l.wakeFD.Close()
		l.ends.Wait()
		unix.Close(l.epoll)
	}
}

// adopt moves c into the event loop if it has recently sent only simple commands. If it returns true, c's
// goroutine must stop using c.
func (l *eventLoop) adopt(c *Client) bool {
	w, m := c.wire, &c.inLoop
	if m.needsGoroutine || w.Buffered() || c.tx.open || c.receivesMessages() || c.out.drop.now() || c.box.held {
		m.needsGoroutine = false
		m.simplePipelines = 0
		return false
	}
	m.simplePipelines++
	if m.simplePipelines < adoptAfter || !w.Detachable() {
		return false
	}
	l.begin.Do(l.start)
	if l.wakeFD == nil {
		return false
	}
	m.readPending.Store(false) // the event loop sets it again if input arrives before the client is idle
	if !w.Detach(l.epoll, eventFor(c.id)) {
		return false
	}
	l.release(c)
	return true
}

// eventFor returns the epoll registration for a client. Its id is stored in Fd and Pad, which the kernel
// returns unchanged.
func eventFor(id int64) unix.EpollEvent {
	return unix.EpollEvent{Events: unix.EPOLLIN | unix.EPOLLRDHUP | unix.EPOLLET, Fd: int32(id), Pad: int32(id >> 32)}
}

// getReady sets each element of list to the client whose id eventFor stored in the matching event, or to nil.
func (r *registry) getReady(list []*Client, events []unix.EpollEvent) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for i, e := range events {
		list[i] = r.byID[int64(uint32(e.Fd))|int64(e.Pad)<<32]
	}
}

// release marks a client idle, or moves it to its own goroutine if the event loop cannot keep serving it.
func (l *eventLoop) release(c *Client) {
	m := &c.inLoop
	if c.quit || m.needsGoroutine || !c.wire.MayStayDetached() {
		l.handOff(c)
		return
	}
	if idle := time.Duration(l.srv.transport.Limits.Idle.Load()); idle > 0 {
		if m.timer == nil {
			m.timer = time.AfterFunc(idle, func() { l.expire(c) })
		} else {
			m.timer.Reset(idle)
		}
	}
	m.idle.Store(true)
	if c.ctx.Err() != nil || c.wire.Draining() {
		l.wake(c)
	} else if m.readPending.Swap(false) {
		c.wire.Rearm()
	}
}

// handOff starts a goroutine for a client that the caller owns.
func (l *eventLoop) handOff(c *Client) {
	c.inLoop.simplePipelines = 0
	if c.inLoop.timer != nil {
		c.inLoop.timer.Stop()
	}
	c.wire.Attach()
	go l.srv.serve(c)
}

// wake moves an idle client to its own goroutine, to notice a kill or shutdown. Any goroutine may call it.
func (l *eventLoop) wake(c *Client) {
	if c.inLoop.idle.CompareAndSwap(true, false) {
		l.handOff(c)
	}
}

// expire closes the connection of a client that has been idle for too long.
func (l *eventLoop) expire(c *Client) {
	if !c.inLoop.idle.CompareAndSwap(true, false) {
		return
	}
	idle := time.Duration(l.srv.transport.Limits.Idle.Load())
	if idle == 0 || time.Since(time.UnixMilli(c.lastActive.Load())) < idle {
		l.release(c)
		return
	}
	l.srv.stats.IdleTimeouts.Add(1)
	c.wire.Close()
	l.srv.removeClient(c)
}

// run runs the event loop until it is closed or the watchdog has started a replacement goroutine.
func (l *eventLoop) run() {
	for {
		batches, ok := l.gather()
		if !ok {
			return
		}
		mine := l.pickInline(batches)
		if mine == nil {
			continue
		}
		number := l.iteration // copy l.iteration, because a replacement goroutine may advance it meanwhile
		l.busyIteration.Store(number)
		if l.watchdogParked.CompareAndSwap(true, false) {
			l.watchdogWake <- struct{}{}
		}
		l.execute(mine)
		if !l.busyIteration.CompareAndSwap(number, 0) {
			return
		}
	}
}

// pickInline returns the batch, if any, to execute on the event loop's own goroutine: one that is expected to
// be fast and has more than half of the active clients. It starts a goroutine for every other batch.
func (l *eventLoop) pickInline(batches []*loopBatch) (mine *loopBatch) {
	for _, r := range batches {
		if time.Duration(r.took.Load()) < slowBatch && 2*len(r.clients) > l.activeClients {
			mine = r
		}
	}
	for _, r := range batches {
		if r != mine {
			go l.execute(r)
		}
	}
	return mine
}

// watchdog restarts the event loop on a new goroutine whenever the current one is stuck in the backend, so that
// no client waits much longer than watchdogInterval for the commands of others.
func (l *eventLoop) watchdog() {
	tick := time.NewTicker(watchdogInterval)
	defer tick.Stop()
	last, quiet := int64(0), 0
	for {
		select {
		case <-tick.C:
		case <-l.closed:
			return
		}
		now := l.busyIteration.Load()
		if now != 0 && now == last && l.busyIteration.CompareAndSwap(now, 0) {
			l.ends.Go(l.run)
		}
		last = now
		if now != 0 {
			quiet = 0
		} else if quiet++; quiet > 50 {
			tick.Stop()
			l.watchdogParked.Store(true)
			if l.busyIteration.Load() == 0 || !l.watchdogParked.CompareAndSwap(true, false) { // a failed swap means that a batch has started and is waking the watchdog
				select {
				case <-l.watchdogWake:
				case <-l.closed:
					return
				}
			}
			tick.Reset(watchdogInterval)
			quiet = 0
		}
	}
}

// gather waits for input and reads it into batches. It returns false once the event loop is closed.
func (l *eventLoop) gather() (batches []*loopBatch, ok bool) {
	n := l.poll()
	for ; n == 0; n = l.poll() {
		if !l.sleep() {
			return nil, false
		}
	}
	before := l.served
	l.iteration++
	l.served = 0
	l.again = 0
	batches = l.take(batches, l.events[:n])
	for polls, pauses := 1, 0; l.served < l.activeClients && polls < gatherPolls; polls++ {
		n = l.poll()
		if n > 0 {
			batches = l.take(batches, l.events[:n])
			continue
		}
		if l.served >= l.activeClients*3/4 || pauses == gatherPauses {
			break
		}
		pauses++
		pause := unix.NsecToTimespec(int64(gatherPause))
		unix.Nanosleep(&pause, nil)
	}
	l.activeClients = l.served + before - l.again
	return batches, true
}

// poll stores the ready clients in l.events, without blocking, and returns their number.
func (l *eventLoop) poll() int { return pollNow(uintptr(l.epoll), l.events) }

// pollNow is epoll_wait with a timeout of zero. It cannot block, so it bypasses Go's scheduler, which would wake the
// runtime's monitor thread for every command of a lone client.
func pollNow(epoll uintptr, events []unix.EpollEvent) int {
	n, _, errno := unix.RawSyscall6(unix.SYS_EPOLL_PWAIT, epoll, uintptr(unsafe.Pointer(&events[0])), uintptr(len(events)), 0, 0, 0)
	if errno != 0 {
		return 0
	}
	return int(n)
}

// sleep blocks until a client is ready. It returns false once the event loop is closed.
func (l *eventLoop) sleep() bool {
	set := false
	return l.wait.Read(func(wakeFD uintptr) bool {
		if !set {
			set = true
			unix.EpollCtl(int(wakeFD), unix.EPOLL_CTL_MOD, l.epoll, &unix.EpollEvent{Events: unix.EPOLLIN | unix.EPOLLONESHOT})
		}
		return pollNow(wakeFD, l.events[:1]) > 0
	}) == nil
}

// loopBatch holds calls of several clients for a single call of the backend.
type loopBatch struct {
	batchKey BatchKey
	clients  []*Client
	calls    []command.Call
	bytes    int
	took     *atomic.Int64 // the entry of eventLoop.batchTimes for this batch's key
}

// take reads from the ready clients, answers the commands that need no backend, and adds the others to batches.
func (l *eventLoop) take(batches []*loopBatch, ready []unix.EpollEvent) []*loopBatch {
	clients := make([]*Client, len(ready))
	l.srv.clients.getReady(clients, ready)
	for i, c := range clients {
		if c == nil {
			continue
		}
		m := &c.inLoop
		if !m.idle.CompareAndSwap(true, false) {
			m.readPending.Store(true)
			if !m.idle.CompareAndSwap(true, false) {
				continue
			}
		}
		if ready[i].Events&^unix.EPOLLIN != 0 { // epoll reports a hangup or an error
			l.handOff(c)
			continue
		}
		batchKey, received := l.receive(c)
		if !received {
			continue
		}
		if m.iteration != l.iteration {
			l.served++
		}
		if m.iteration == l.iteration-1 {
			l.again++
		}
		m.iteration = l.iteration
		if batchKey == (BatchKey{}) {
			continue
		}
		i := slices.IndexFunc(batches, func(r *loopBatch) bool {
			return r.batchKey == batchKey && r.bytes < maxBatchBytes
		})
		if i < 0 {
			i = len(batches)
			batches = append(batches, &loopBatch{batchKey: batchKey, took: l.batchTime(batchKey)})
		}
		r := batches[i]
		r.clients = append(r.clients, c)
		r.calls = append(r.calls, c.batch.calls...)
		r.bytes += c.batch.bytes
	}
	return batches
}

func (l *eventLoop) batchTime(batchKey BatchKey) *atomic.Int64 {
	took := l.batchTimes[batchKey]
	if took == nil {
		took = new(atomic.Int64)
		l.batchTimes[batchKey] = took
	}
	return took
}

// receive reads a client's commands and runs those that need no backend. It returns the batch key of the rest;
// if none remain, it sends the replies. If the event loop cannot serve the commands, the client moves to its
// own goroutine, which runs them.
func (l *eventLoop) receive(c *Client) (batchKey BatchKey, received bool) {
	defer func() {
		if why := recover(); why != nil {
			c.panicked(why)
			l.handOff(c)
			batchKey, received = BatchKey{}, false
		}
	}()
	if len(l.input) < maxLoopRead {
		l.input = make([]byte, inputSize)
	}
	n, more, err := c.wire.ReadInto(l.input[:maxLoopRead])
	if err == clientconn.ErrWouldBlock {
		l.release(c)
		return batchKey, false
	}
	if n == 0 {
		l.handOff(c)
		return batchKey, false
	}
	l.input = l.input[n:]
	var buf [8][][]byte
	commands, simple := l.parseSimple(c, buf[:0])
	if !simple || more {
		c.wire.In.Rewind()
		l.handOff(c)
		return batchKey, false
	}
	c.wire.In.Reset(nil)
	c.inLoop.executes = true
	for _, args := range commands {
		c.run(args)
		if c.outage.closing {
			break
		}
	}
	c.inLoop.executes = false
	if c.batch.len() == 0 {
		l.finish(c, time.Now())
		return batchKey, true
	}
	batchKey = c.srv.backend.BatchKey(c.batch.calls)
	if batchKey == (BatchKey{}) || c.localReads.reader != nil || batchKey.Local && c.tracked != nil {
		l.handOff(c)
		return BatchKey{}, false
	}
	return batchKey, true
}

// parseSimple parses a client's buffered commands. It returns false if the last one is incomplete or any of them may block.
func (l *eventLoop) parseSimple(c *Client, commands [][][]byte) ([][][]byte, bool) {
	in := &c.wire.In
	if l.srv.pause.active() != nil || c.wire.Draining() {
		return nil, false
	}
	for {
		args, err := in.Next()
		if err != nil || args == nil {
			return commands, err == nil && in.Empty()
		}
		e, ok := c.srv.table.find(args)
		if !ok || !e.simple && !l.returnsImmediately(e, c.attrs.db, args) || c.unsettledSession(command.Call{Spec: e.spec, Args: args}) != "" {
			return nil, false
		}
		commands = append(commands, args)
	}
}

// returnsImmediately reports whether a call of a blocking command will not block, so that executeBlocking would
// return false.
func (l *eventLoop) returnsImmediately(e *entry, db int, args [][]byte) bool {
	if !e.blocks || !e.spec.ArityOK(len(args)) {
		return false
	}
	timeout, errReply := l.srv.backend.Timeout(command.Call{Spec: e.spec, DB: db, Args: args})
	return errReply.IsError() || timeout < 0
}

// do executes the batch, using local reads where possible.
func (r *loopBatch) do(s *Server) (replies []resp.Value) {
	if !r.batchKey.Local {
		return s.do(s.life.ctx, r.calls)
	}
	if replies, ok := s.cfg.ReadLatest(s.life.ctx, r.calls, false); ok {
		return replies
	}
	local := make([][]resp.Value, len(r.clients)) // nil for clients whose calls must go to the leader
	var left []command.Call
	for i, c := range r.clients {
		var ok bool
		local[i], ok = s.cfg.ReadLatest(s.life.ctx, c.batch.calls, false)
		if !ok {
			local[i] = nil
			left = append(left, c.batch.calls...)
		}
	}
	fromLeader := s.do(s.life.ctx, left)
	for i, c := range r.clients {
		if local[i] == nil {
			n := len(c.batch.calls)
			local[i] = fromLeader[:n]
			fromLeader = fromLeader[n:]
		}
		replies = append(replies, local[i]...)
	}
	return replies
}

// execute runs a batch and sends the replies.
func (l *eventLoop) execute(r *loopBatch) {
	defer func() {
		if why := recover(); why != nil {
			for _, c := range r.clients {
				c.panicked(why)
				l.handOff(c)
			}
		}
	}()
	began := time.Now()
	replies := r.do(l.srv)
	now := time.Now()
	r.took.Store(int64(now.Sub(began)))
	for len(r.clients) > 0 {
		c := r.clients[0]
		n := len(c.batch.calls)
		c.lastCmd.Store(c.batch.calls[n-1].Spec)
		c.recordCalls(replies[:n], now.Sub(began))
		mine := replies[:n:n]
		replies = replies[n:]
		c.out.unsent = resp.Size(mine)
		if c.out.unsent > longReply {
			// Leave long replies to the client's own goroutine. The event loop cannot wait for the client to
			// read, and queueing them could exceed the output limit.
			c.inLoop.longReplies = mine
			r.clients = r.clients[1:]
			l.handOff(c)
			continue
		}
		c.deliver(mine)
		r.clients = r.clients[1:]
		l.finish(c, now)
	}
}

// finish sends the replies to a client.
func (l *eventLoop) finish(c *Client, now time.Time) {
	c.sendReplies(now)
	l.release(c)
}
