package redisproto

import (
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// loop serves clients together that send one simple command after the other. In each round, one goroutine reads
// the commands of all clients that have sent some, has the backend execute them together, and sends all replies.
// That takes far fewer wake-ups than a goroutine for each client, and makes larger log entries.
//
// Every other client is served by a goroutine of its own: one with TLS, one that subscribes, waits or is in a
// transaction, one that sends long pipelines or does not read its replies. The loop never waits for a client.
//
// A client belongs to the loop while its loopState is idle. Whoever changes idle to false owns the client.
type loop struct {
	srv   *Server
	begin sync.Once // with the first client: a server in a simulation must not wait for the real network
	ends  sync.WaitGroup
	epoll int             // watches the clients
	bell  *os.File        // watches epoll while the loop sleeps; nil if there is no loop
	wait  syscall.RawConn // of bell

	// The runner, which is the goroutine that runs the loop, uses these fields.
	events     []unix.EpollEvent
	input      []byte                     // where the next commands are read to; never written twice
	turn       int64                      // the number of the last round
	served     int                        // clients that the last round has served
	again      int                        // those of them that the round before it had served, too
	crowd      int                        // clients that were served by the last two rounds
	batchTimes map[BatchKey]*atomic.Int64 // how long the last round of each took, in nanoseconds

	// While the runner waits for the backend, away is the number of its round, else 0. If the backend takes too
	// long, watch sets away to 0 and starts another runner.
	away   atomic.Int64
	drowsy atomic.Bool // watch waits for alarm
	alarm  chan struct{}
	over   chan struct{}
}

const (
	maxEvents = 1024
	// inputRoom is how many bytes of one client the loop reads at a time. A client that sends more gets a goroutine.
	inputRoom = 4 << 10
	inputSize = 64 << 10
	// maxRound is about how many bytes of commands a round executes together: less than an entry of the log has.
	maxRound = 128 << 10
	// Clients that were answered together soon ask again. While a round reads from those that have done so, others follow. If
	// there are fewer than three quarters of them, the round pauses for the others, but not for long.
	gatherPause  = 60 * time.Microsecond
	gatherPauses = 3
	// gatherLooks ends a round even if clients go on to send commands that need no backend.
	gatherLooks = 20
	// relief is how often watch looks whether the runner still waits for the same round.
	relief = 5 * time.Millisecond
	// slowBatch: if the last round of a lane took this long, the runner leaves the next one to another goroutine.
	slowBatch = 4 * time.Millisecond
	// adoptAfter is after how many pipelines of simple commands the loop takes a client over.
	adoptAfter = 4
)

// loopState is what the loop knows about a client.
type loopState struct {
	idle    atomic.Bool
	knocked atomic.Bool // bytes arrived while the client was not idle
	socket  *socket
	timer   *time.Timer // of the idle time-out
	turn    int64       // the last round that served the client
}

func (l *loop) start() {
	epoll, err := unix.EpollCreate1(unix.EPOLL_CLOEXEC)
	if l.epoll = epoll; err == nil {
		if err = l.makeBell(); err != nil {
			unix.Close(epoll)
		}
	}
	if err != nil {
		l.srv.cfg.Logger.Warn("every client has a goroutine of its own, which is slower", "error", os.NewSyscallError("epoll", err))
		return
	}
	l.events, l.batchTimes, l.alarm, l.over = make([]unix.EpollEvent, maxEvents), map[BatchKey]*atomic.Int64{}, make(chan struct{}, 1), make(chan struct{})
	l.ends.Go(l.run)
	l.ends.Go(l.watch)
}

// makeBell makes the epoll instance for which Go's poller waits while the loop sleeps. While the loop is busy, the bell does
// not ring: each command that arrives would wake a thread for nothing.
func (l *loop) makeBell() error {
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
	l.bell = os.NewFile(uintptr(fd), "bell")
	l.wait, err = l.bell.SyscallConn()
	return err
}

// close ends the loop. It has no clients any more.
func (l *loop) close() {
	l.begin.Do(func() {})
	if l.bell != nil {
		close(l.over)
		l.bell.Close()
		l.ends.Wait()
		unix.Close(l.epoll)
	}
}

// adopt takes over a client that has only sent simple commands for a while. Its goroutine must not use it then.
func (l *loop) adopt(c *Client) bool {
	w, m := c.wire, &c.inLoop
	if m.needsGoroutine || !w.in.Empty() || len(w.ahead) > 0 || w.tls != nil || c.multi != nil || c.hears() || c.drop.all || c.drop.this || c.box.held {
		m.needsGoroutine, m.simplePipelines = false, 0
		return false
	}
	if m.simplePipelines++; m.simplePipelines < adoptAfter {
		return false
	}
	socket, ok := w.out.Conn.(*socket)
	if !ok {
		return false
	}
	if l.begin.Do(l.start); l.bell == nil {
		return false
	}
	if m.socket == nil {
		m.socket = socket
	}
	m.knocked.Store(false) // set again if bytes arrive before the client is idle
	if !w.out.detach(socket, func() bool { return socket.detach(l.epoll, eventFor(c.id)) }) {
		return false
	}
	w.timed = false
	w.in.Reset(nil)
	w.hold(0)
	l.release(c)
	return true
}

// eventFor returns the event that epoll reports when a client has sent something. The kernel returns Fd and Pad as they are:
// together they have the client's id.
func eventFor(id int64) unix.EpollEvent {
	return unix.EpollEvent{Events: unix.EPOLLIN | unix.EPOLLRDHUP | unix.EPOLLET, Fd: int32(id), Pad: int32(id >> 32)}
}

// idIn returns the id of the client for which epoll reports an event.
func idIn(e unix.EpollEvent) int64 { return int64(uint32(e.Fd)) | int64(e.Pad)<<32 }

// release makes a client idle, or gives it to a goroutine if it can no longer stay.
func (l *loop) release(c *Client) {
	m := &c.inLoop
	if c.quit || m.needsGoroutine || !c.wire.out.detached() {
		l.dismiss(c)
		return
	}
	if idle := time.Duration(l.srv.tune.idle.Load()); idle > 0 {
		if m.timer == nil {
			m.timer = time.AfterFunc(idle, func() { l.expire(c) })
		} else {
			m.timer.Reset(idle)
		}
	}
	m.idle.Store(true)
	if c.ctx.Err() != nil || c.wire.drainBy.Load() != 0 {
		l.wake(c)
	} else if m.knocked.Swap(false) {
		m.socket.remind()
	}
}

// dismiss gives a client that is not idle to a goroutine of its own.
func (l *loop) dismiss(c *Client) {
	c.inLoop.simplePipelines = 0
	if c.inLoop.timer != nil {
		c.inLoop.timer.Stop()
	}
	c.wire.out.patient()
	c.wire.readBy(time.Time{}) // sets the deadline of drain, which a detached socket does not have
	go l.srv.serve(c)
}

// wake gives an idle client to a goroutine, which notices that the connection has to end. Any goroutine may call it.
func (l *loop) wake(c *Client) {
	if c.inLoop.idle.CompareAndSwap(true, false) {
		l.dismiss(c)
	}
}

// expire closes the connection of a client that has been idle for too long.
func (l *loop) expire(c *Client) {
	if !c.inLoop.idle.CompareAndSwap(true, false) {
		return
	}
	idle := time.Duration(l.srv.tune.idle.Load())
	if idle == 0 || time.Since(time.UnixMilli(c.lastActive.Load())) < idle {
		l.release(c)
		return
	}
	l.srv.stats.IdleTimeouts.Add(1)
	c.wire.Close()
	l.srv.farewell(c)
}

// run serves rounds until the loop ends, or until another goroutine runs it.
func (l *loop) run() {
	for {
		rounds, ok := l.gather()
		if !ok {
			return
		}
		mine := l.share(rounds)
		if mine == nil {
			continue
		}
		number := l.turn // another runner may change l.turn meanwhile
		l.away.Store(number)
		if l.drowsy.CompareAndSwap(true, false) {
			l.alarm <- struct{}{}
		}
		l.execute(mine)
		if !l.away.CompareAndSwap(number, 0) {
			return
		}
	}
}

// share chooses the round that the runner executes itself, while it serves nobody else: one that has more than half of the
// clients, and will not take long. share returns nil if there is none. Each other round gets a goroutine.
func (l *loop) share(rounds []*round) (mine *round) {
	for _, r := range rounds {
		if time.Duration(r.took.Load()) < slowBatch && 2*len(r.clients) > l.crowd {
			mine = r
		}
	}
	for _, r := range rounds {
		if r != mine {
			go l.execute(r)
		}
	}
	return mine
}

// watch starts another runner whenever the runner waits too long for the backend. So clients never wait for the
// commands of others for much longer than relief.
func (l *loop) watch() {
	tick := time.NewTicker(relief)
	defer tick.Stop()
	last, quiet := int64(0), 0
	for {
		select {
		case <-tick.C:
		case <-l.over:
			return
		}
		now := l.away.Load()
		if now != 0 && now == last && l.away.CompareAndSwap(now, 0) {
			l.ends.Go(l.run)
		}
		if last = now; now != 0 {
			quiet = 0
		} else if quiet++; quiet > 50 {
			tick.Stop()
			l.drowsy.Store(true)
			if l.away.Load() == 0 || !l.drowsy.CompareAndSwap(true, false) { // else a round has begun that did not see it
				select {
				case <-l.alarm:
				case <-l.over:
					return
				}
			}
			tick.Reset(relief)
			quiet = 0
		}
	}
}

// gather waits until clients have sent something, and reads from them. It returns false when the loop ends.
func (l *loop) gather() (rounds []*round, ok bool) {
	n := l.look()
	for ; n == 0; n = l.look() {
		if !l.sleep() {
			return nil, false
		}
	}
	before := l.served
	l.turn, l.served, l.again = l.turn+1, 0, 0
	rounds = l.take(rounds, l.events[:n])
	for looks, pauses := 1, 0; l.served < l.crowd && looks < gatherLooks; looks++ {
		if n = l.look(); n > 0 {
			rounds = l.take(rounds, l.events[:n])
			continue
		}
		if l.served >= l.crowd*3/4 || pauses == gatherPauses {
			break
		}
		pauses++
		pause := unix.NsecToTimespec(int64(gatherPause))
		unix.Nanosleep(&pause, nil)
	}
	l.crowd = l.served + before - l.again
	return rounds, true
}

// look returns how many clients have sent something. They are in l.events.
func (l *loop) look() int {
	n, err := unix.EpollWait(l.epoll, l.events, 0)
	if err != nil {
		return 0
	}
	return n
}

// sleep waits until any client sends something. It returns false when the loop ends.
func (l *loop) sleep() bool {
	set := false
	return l.wait.Read(func(bell uintptr) bool {
		if !set {
			set = true
			unix.EpollCtl(int(bell), unix.EPOLL_CTL_MOD, l.epoll, &unix.EpollEvent{Events: unix.EPOLLIN | unix.EPOLLONESHOT})
		}
		n, err := unix.EpollWait(int(bell), l.events[:1], 0)
		return err == nil && n > 0
	}) == nil
}

// round has commands that the backend executes together.
type round struct {
	batchKey BatchKey
	clients  []*Client
	calls    []command.Call
	bytes    int
	took     *atomic.Int64 // see loop.batchTimes
}

// take reads from the clients that are ready, and answers the commands that need no backend. It adds the others to rounds.
func (l *loop) take(rounds []*round, ready []unix.EpollEvent) []*round {
	clients := make([]*Client, len(ready))
	l.srv.mu.Lock()
	for i, e := range ready {
		clients[i] = l.srv.clients[idIn(e)]
	}
	l.srv.mu.Unlock()
	for i, c := range clients {
		if c == nil {
			continue
		}
		m := &c.inLoop
		if !m.idle.CompareAndSwap(true, false) {
			m.knocked.Store(true)
			if !m.idle.CompareAndSwap(true, false) {
				continue
			}
		}
		if ready[i].Events&^unix.EPOLLIN != 0 { // the connection ends
			l.dismiss(c)
			continue
		}
		batchKey, received := l.receive(c)
		if !received {
			continue
		}
		if m.turn != l.turn {
			l.served++
		}
		if m.turn == l.turn-1 {
			l.again++
		}
		m.turn = l.turn
		if batchKey == (BatchKey{}) {
			continue
		}
		i := slices.IndexFunc(rounds, func(r *round) bool { return r.batchKey == batchKey && r.bytes < maxRound })
		if i < 0 {
			i = len(rounds)
			rounds = append(rounds, &round{batchKey: batchKey, took: l.tookOf(batchKey)})
		}
		r := rounds[i]
		r.clients, r.calls, r.bytes = append(r.clients, c), append(r.calls, c.batch.calls...), r.bytes+c.batch.bytes
	}
	return rounds
}

func (l *loop) tookOf(batchKey BatchKey) *atomic.Int64 {
	took := l.batchTimes[batchKey]
	if took == nil {
		took = new(atomic.Int64)
		l.batchTimes[batchKey] = took
	}
	return took
}

// receive reads the commands of a client, and runs those that need no backend. It returns the lane of the others. If there
// are none, it has sent the replies. If the loop cannot serve the commands, the client gets a goroutine, which finds them in
// its reader or among the pending calls.
func (l *loop) receive(c *Client) (batchKey BatchKey, received bool) {
	defer func() {
		if why := recover(); why != nil {
			c.panicked(why)
			l.dismiss(c)
			batchKey, received = BatchKey{}, false
		}
	}()
	if len(l.input) < inputRoom {
		l.input = make([]byte, inputSize)
	}
	n, err := c.inLoop.socket.readNow(l.input[:inputRoom])
	if err == unix.EAGAIN {
		l.release(c)
		return batchKey, false
	}
	if n == 0 {
		l.dismiss(c)
		return batchKey, false
	}
	c.srv.stats.InputBytes.Add(int64(n))
	c.wire.in.Reset(l.input[:n:n])
	l.input = l.input[n:]
	var buf [8][][]byte
	commands, simple := c.simple(buf[:0])
	if !simple || n == inputRoom {
		c.wire.in.Rewind()
		l.dismiss(c)
		return batchKey, false
	}
	c.wire.in.Reset(nil)
	c.inLoop.executes = true
	for _, args := range commands {
		c.run(args)
	}
	c.inLoop.executes = false
	if c.pending() == 0 {
		l.finish(c, time.Now())
		return batchKey, true
	}
	if batchKey = c.srv.backend.BatchKey(c.batch.calls); batchKey == (BatchKey{}) || c.localReads.reader != nil || batchKey.Local && c.tracked != nil {
		l.dismiss(c)
		return BatchKey{}, false
	}
	return batchKey, true
}

// simple returns the commands that have arrived. It returns false if there is a part of another command, or if any of them may
// have to wait.
func (c *Client) simple(commands [][][]byte) ([][][]byte, bool) {
	in, tune := &c.wire.in, &c.srv.tune
	in.Bulk, in.Query = int(tune.bulk.Load()), int(tune.query.Load())
	if p := c.srv.pause.Load(); p != nil && time.Now().Before(p.until) || c.wire.drainBy.Load() != 0 {
		return nil, false
	}
	for {
		args, err := in.Next()
		if err != nil || args == nil {
			return commands, err == nil && in.Empty()
		}
		if e, ok := c.srv.table.find(args); !ok || !e.simple && !c.hurries(e, args) {
			return nil, false
		}
		commands = append(commands, args)
	}
}

// hurries reports whether a call of a blocking command does not wait, so that await would return false.
func (c *Client) hurries(e *entry, args [][]byte) bool {
	if !e.blocks || !e.spec.ArityOK(len(args)) {
		return false
	}
	timeout, fault := c.srv.backend.Timeout(command.Call{Spec: e.spec, DB: c.db, Args: args})
	return fault.IsError() || timeout < 0
}

// do executes the calls of a round.
func (r *round) do(s *Server) (replies []resp.Value) {
	if !r.batchKey.Local {
		return s.do(s.ctx, r.calls)
	}
	if replies, ok := s.cfg.ReadLatest(s.ctx, r.calls, false); ok {
		return replies
	}
	near := make([][]resp.Value, len(r.clients)) // nil for clients whose calls the leader has to answer
	var left []command.Call
	for i, c := range r.clients {
		var ok bool
		if near[i], ok = s.cfg.ReadLatest(s.ctx, c.batch.calls, false); !ok {
			near[i], left = nil, append(left, c.batch.calls...)
		}
	}
	far := s.do(s.ctx, left)
	for i, c := range r.clients {
		if near[i] == nil {
			n := len(c.batch.calls)
			near[i], far = far[:n], far[n:]
		}
		replies = append(replies, near[i]...)
	}
	return replies
}

// execute lets the backend execute a round, and answers its clients.
func (l *loop) execute(r *round) {
	defer func() {
		if why := recover(); why != nil {
			for _, c := range r.clients {
				c.panicked(why)
				l.dismiss(c)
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
		if c.out.unsent = resp.Size(mine); c.out.unsent > longReply {
			// The loop cannot wait while the client reads. All that the socket does not accept at once would be queued, up to
			// the limit for clients that do not read.
			c.inLoop.longReplies = mine
			r.clients = r.clients[1:]
			l.dismiss(c)
			continue
		}
		c.deliver(mine)
		r.clients = r.clients[1:]
		l.finish(c, now)
	}
}

// finish sends the replies to a client.
func (l *loop) finish(c *Client, now time.Time) {
	c.sendReplies(now)
	l.release(c)
}
