package redisproto

import (
	"cmp"
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"phonond/redisproto/acl"
	"phonond/redisproto/codec"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// Client is one connection with its state, such as the database, the protocol version and
// the name. Only one goroutine uses it at a time, its own or one of the loop, and
// calls [Command.Run]. Other goroutines may call only the methods that say so.
type Client struct {
	srv     *Server
	wire    *wire
	loop    *loop // that may serve the client
	id      int64
	addr    string
	laddr   string
	created time.Time
	ctx     context.Context
	cancel  context.CancelFunc
	evicted atomic.Bool // it is being disconnected, so that others have memory
	quit    bool        // close the connection after the replies

	account    account
	batch      batch
	out        output
	drop       dropped
	inLoop     loopMember
	localReads localReads

	multi     *transaction // since MULTI, otherwise nil; see transaction.go
	watched   watches
	executing bool          // EXEC is making its reply: no message is sent before it is complete
	queued    atomic.Int64  // commands queued since MULTI; -1 outside a transaction
	waited    time.Duration // time that the current command spent in block: it was not executing
	ended     bool          // when the last blocking command began, the client had ended its side of the connection

	heard     subscriptions
	box       mailbox
	tracked   *tracker    // since CLIENT TRACKING ON, otherwise nil; mu guards it, too
	redirects atomic.Bool // another client has, or had, its invalidations sent here

	lastCmd    atomic.Pointer[command.Spec]
	lastActive atomic.Int64 // unix milliseconds

	// mu guards the fields below. The connection's goroutine may read them without it,
	// except unblock and silence, which other goroutines change as well.
	mu         sync.Mutex
	unblock    context.CancelCauseFunc // ends the wait of the blocked command, nil if there is none; see blocking.go
	db         int
	proto      int
	name       string
	libName    string
	libVer     string
	monitoring bool
	noEvict    bool
	noTouch    bool
	silence    time.Duration // how long the peer may be silent, see SetPeerTimeout; 0 if that was not called
}

// account says who the client is, and what it may do.
type account struct {
	inside  *insider                 // set for a connection from within the process, which needs no password
	proof   string                   // the SHA256 sum of the password with which the client has logged in, "" without; guarded by Server.mu
	resigns atomic.Bool              // the client deletes its own user, and stays until it has the reply
	rights  atomic.Pointer[acl.User] // nil before AUTH; replaced by the server when they change
}

// batch has the commands of a pipeline that the backend has not executed yet: calls, or messages, but not both.
type batch struct {
	calls    []command.Call
	messages []Message // of PUBLISH
	bytes    int       // size of the arguments
	locals   []localReply
}

// localReply is the reply to a command that ran before the backend executed the calls or
// messages ahead of it in the pipeline.
type localReply struct {
	after int // how many calls or messages are ahead of it
	value resp.Value
}

// output has the replies that are not sent yet.
type output struct {
	buf      []byte  // nil if there are none
	pooled   *[]byte // from outputs: buf uses its memory
	commands int64   // how many were run since replies were sent last; [Stats] does not count them yet
	unsent   int64   // about the size of the replies that are not in buf yet
	parted   bool    // a part of the present reply was sent
	overlong bool    // the present reply is longer than the unread replies of the client may be
}

// dropped says which replies the client does not want: see CLIENT REPLY.
type dropped struct {
	all  bool // until the client wants them again
	this bool // that to the present command
	next bool // that to the next command
}

// loopMember says how the loop serves the client, and whether it could.
type loopMember struct {
	loopState                    // see loop_linux.go
	executes        bool         // the loop runs commands of the client, which must not wait
	needsGoroutine  bool         // since the last replies the client has done something that the loop does not serve
	simplePipelines int          // how many in a row the loop could have served
	longReplies     []resp.Value // that the loop leaves to the client's goroutine
}

// subscriptions are the channels and patterns to which the client listens.
type subscriptions struct {
	names  [topics]map[string]struct{}
	counts [topics]atomic.Int32 // the lengths of names; any goroutine may read them
}

func newClient(s *Server, id int64, conn net.Conn, config *tls.Config) *Client {
	c := &Client{
		srv: s, loop: s.loops[id%int64(len(s.loops))], id: id, created: time.Now(), proto: 2,
		addr: conn.RemoteAddr().String(), laddr: conn.LocalAddr().String(),
	}
	if in, ok := conn.(*insider); ok {
		c.account.inside = in
		if in.addr != "" {
			c.addr, c.name = in.addr, "console:"+cmp.Or(in.user, defaultUser)
		}
	}
	c.ctx, c.cancel = context.WithCancel(s.ctx)
	out := &replyQueue{Conn: detachable(conn), timeout: s.cfg.WriteTimeout, wg: &s.wg, ctx: s.ctx, open: s.open, stats: &s.stats, buffers: &s.buffers}
	c.wire = &wire{
		Conn: out, out: out, client: c, stats: &s.stats,
		tune: &s.tune, shake: s.cfg.HandshakeTimeout,
		in: codec.Reader{Limits: codec.Limits{Args: s.cfg.MaxArgs, Inline: s.cfg.MaxInline}},
	}
	if config != nil {
		c.wire.tls = tls.Server(out, config)
		c.wire.Conn = c.wire.tls
	}
	c.lastActive.Store(c.created.UnixMilli())
	c.queued.Store(-1)
	c.forgetUser()
	return c
}

// ID returns the number of the connection. No other connection of the server gets the same
// number. Any goroutine may call it.
func (c *Client) ID() int64 { return c.id }

// Addr returns the peer's address. Any goroutine may call it.
func (c *Client) Addr() string { return c.addr }

// Context is cancelled when the connection ends. Any goroutine may call it.
func (c *Client) Context() context.Context { return c.ctx }

// DB returns the selected database.
func (c *Client) DB() int { return c.db }

// Proto returns the protocol version of the replies, 2 or 3.
func (c *Client) Proto() int { return c.proto }

// User returns the authenticated user, or "" before AUTH.
func (c *Client) User() string {
	if u := c.account.rights.Load(); u != nil {
		return u.Name
	}
	return ""
}

// Name returns the name that CLIENT SETNAME or HELLO has set, or "".
func (c *Client) Name() string { return c.name }

// Library returns the name that the client's library has given itself by CLIENT SETINFO, or "".
func (c *Client) Library() string { return c.libName }

// Kill ends the connection at once. Replies that are not yet sent are lost. Any goroutine
// may call it.
func (c *Client) Kill() {
	c.wire.out.abort() // first, so that cancelled commands cannot send replies
	c.cancel()
	c.loop.wake(c)
}

// change runs f, which changes fields that mu guards.
func (c *Client) change(f func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	f()
}

// setRights sets the authenticated user, nil for none. The caller holds Server.mu.
func (c *Client) setRights(u *acl.User) {
	c.account.proof = ""
	c.account.rights.Store(u)
	c.wire.in.Authenticated = u != nil
	c.limitOutput()
}

// limitOutput sets how many bytes may wait to be sent to the client. Any goroutine may call it.
func (c *Client) limitOutput() {
	c.mu.Lock()
	defer c.mu.Unlock()
	limit, soft := c.srv.tune.output.Load(), int64(0)
	if c.subscriptions() > 0 {
		limit, soft = c.srv.tune.pubsub.Load(), c.srv.tune.pubsubSoft.Load()
		c.wire.out.patience.Store(c.srv.tune.pubsubPatience.Load())
	}
	if c.account.rights.Load() == nil {
		limit = min(limit, maxUnauthOutput)
	}
	c.wire.out.limit.Store(limit)
	c.wire.out.soft.Store(soft)
}

// forgetUser returns the connection to its state before AUTH. The caller holds Server.mu.
func (c *Client) forgetUser() {
	switch {
	case c.account.inside != nil && c.account.inside.user == "":
		c.setRights(c.srv.insider)
	case c.account.inside != nil:
		c.setRights(c.srv.users.Load().byName[c.account.inside.user])
	case !c.srv.HasPassword():
		c.setRights(c.srv.users.Load().byName[defaultUser])
	default:
		c.setRights(nil)
	}
}

// mute turns replies off or on.
func (c *Client) mute(off bool) {
	c.drop.all = off
	c.wire.muted = off
}

// line returns the connection's line in CLIENT LIST. Fields about features that this server
// does not have contain what Redis shows while a feature is not used.
func (c *Client) line(now time.Time) string {
	c.mu.Lock()
	defer c.mu.Unlock()
	cmd := "NULL"
	if spec := c.lastCmd.Load(); spec != nil {
		cmd = spec.Name
	}
	user := cmp.Or(c.User(), defaultUser) // Redis shows this name before AUTH, too
	flags := ""
	if c.monitoring {
		flags += "O"
	}
	if c.subscriptions() > 0 {
		flags += "P"
	}
	queued := c.queued.Load()
	if queued >= 0 {
		flags += "x"
	}
	if c.unblock != nil {
		flags += "b"
	}
	redirect := int64(-1)
	if c.tracked != nil {
		flags += c.tracked.flags()
		redirect = c.tracked.options.Load().redirect
	}
	if c.noEvict {
		flags += "e"
	}
	if c.noTouch {
		flags += "T"
	}
	if flags == "" {
		flags = "N"
	}
	idle := max(now.UnixMilli()-c.lastActive.Load(), 0) / 1000
	waiting := c.wire.out.waiting.Load()
	return fmt.Sprintf("id=%d addr=%s laddr=%s fd=%d name=%s age=%d idle=%d flags=%s db=%d sub=%d psub=%d ssub=%d multi=%d "+
		"qbuf=0 qbuf-free=0 argv-mem=0 multi-mem=0 rbs=0 rbp=0 obl=0 oll=%d omem=%d tot-mem=%d events=r cmd=%s user=%s "+
		"redir=%d resp=%d lib-name=%s lib-ver=%s",
		c.id, c.addr, c.laddr, descriptor(c.wire.out.Conn), c.name, int64(now.Sub(c.created)/time.Second), idle, flags, c.db,
		c.heard.counts[channels].Load(), c.heard.counts[patterns].Load(), c.heard.counts[shards].Load(), queued,
		min(waiting, 1), waiting, waiting, cmd, user, redirect, c.proto, c.libName, c.libVer)
}

// descriptor returns the file descriptor of conn, or -1 if it has none.
func descriptor(conn net.Conn) int {
	fd := -1
	note := func(n uintptr) { fd = int(n) }
	if s, ok := conn.(interface{ control(func(uintptr)) }); ok {
		s.control(note)
	} else if sc, ok := conn.(syscall.Conn); ok {
		if raw, err := sc.SyscallConn(); err == nil {
			raw.Control(note)
		}
	}
	return fd
}
