package redisproto

import (
	"cmp"
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"phonond/redisproto/command"
	"phonond/redisproto/internal/clientconn"
	"phonond/redisproto/replybudget"
)

// Client is a connection and its state. Its owner, which is its own goroutine or the event loop, uses it and calls
// [Command.Run]. Other goroutines may call only methods documented as safe for that.
type Client struct {
	srv         *Server
	wire        *clientconn.Conn
	loop        *eventLoop // the event loop that may adopt the client
	id          int64
	addr, laddr string
	created     time.Time
	ctx         context.Context
	cancel      context.CancelFunc
	quit        bool // close the connection once the pending replies are sent
	divert      bool // close the connection after the current pipeline: see [Server.DivertClients]
	sentData    bool // the client has sent a data command outside a transaction

	account    account
	attrs      attributes
	batch      batch
	hold       replybudget.Hold    // the memory of the current replies
	holdCtx    replybudget.Context // ctx with hold
	out        output
	tx         transaction
	box        mailbox
	tracked    *tracker // non-nil while CLIENT TRACKING is on
	outage     outageState
	inLoop     loopMember
	localReads localReads
	sessions   sessionState
	written    command.Written
	signed     *string // the signature of the last signed call, which later ones share

	blocked    atomic.Pointer[blockedCall] // nil unless CLIENT UNBLOCK can end the current command
	waited     time.Duration               // time the current command spent blocked, excluded from its latency
	lastCmd    atomic.Pointer[command.Spec]
	lastActive atomic.Int64 // time of the client's last activity, in Unix ms
}

// attributes are what commands such as SELECT and CLIENT SETNAME set. Only the client's owner changes them, so it reads
// them without mu.
type attributes struct {
	mu                    sync.Mutex
	db                    int
	name, libName, libVer string
	noEvict, noTouch      bool
	peerTimeout           time.Duration // see [Client.SetPeerTimeout]; 0 if unset; only the owner reads it
}

// update runs f with mu held.
func (a *attributes) update(f func()) {
	a.mu.Lock()
	defer a.mu.Unlock()
	f()
}

// output holds unsent replies.
type output struct {
	buf      []byte  // the encoded replies; nil if there are none
	pooled   *[]byte // backing array of buf, from the outputs pool
	commands int64   // commands run since the last flush, not yet added to [stats.Counters]
	traffic  int64   // those of them to which bulk work yields
	partial  bool    // part of the current reply has been sent
	overlong bool    // the current reply exceeds the client's output limit
	failed   bool    // a write has failed
	// stalled is how long the client has kept others waiting since it had accepted sentAtStall bytes.
	stalled     time.Duration
	sentAtStall int64
	drop        dropped
}

// dropped records which replies CLIENT REPLY suppresses.
type dropped struct {
	all  bool // drop all replies (CLIENT REPLY OFF)
	this bool // drop the current command's reply
	next bool // drop the next command's reply (CLIENT REPLY SKIP)
}

// now reports whether the current command's reply is dropped.
func (d *dropped) now() bool { return d.all || d.this }

// adoptAfter is the number of consecutive simple pipelines after which the event loop adopts a client.
const adoptAfter = 4

// loopMember is the client's state with respect to the event loop.
type loopMember struct {
	loopState            // the platform-specific part of the state
	executes        bool // the event loop is running the client's commands, which must not block
	needsGoroutine  bool // since its last flush, the client did something that the event loop cannot serve
	simplePipelines int  // consecutive pipelines that the event loop could have served
}

func newClient(s *Server, id int64, conn net.Conn, config *tls.Config) *Client {
	c := &Client{
		srv:     s,
		loop:    s.loops[id%int64(len(s.loops))],
		id:      id,
		created: time.Now(),
		addr:    conn.RemoteAddr().String(),
		laddr:   conn.LocalAddr().String(),
	}
	if in, ok := conn.(*inProcessConn); ok {
		c.account.inProcess = in
		if in.addr != "" {
			c.addr = in.addr
			c.attrs.name = "console:" + cmp.Or(in.user, defaultUser)
		}
	}
	c.ctx, c.cancel = context.WithCancel(s.life.ctx)
	c.holdCtx = replybudget.Context{Context: c.ctx, Hold: &c.hold}
	c.wire = s.transport.New(c.ctx, conn, config)
	c.box.wire = c.wire
	c.tx.quota = &s.queued
	c.lastActive.Store(c.created.UnixMilli())
	return c
}

// ID returns the client id, which is unique on this server. Any goroutine may call it.
func (c *Client) ID() int64 { return c.id }

// Addr returns the peer's address. Any goroutine may call it.
func (c *Client) Addr() string { return c.addr }

// Context is cancelled when the connection closes. Any goroutine may call it.
func (c *Client) Context() context.Context {
	if c.hold.Demand().Charged { // by the later replies of a transaction, for which a command would wait in vain
		return replybudget.WithoutWaiting(c.ctx)
	}
	return c.ctx
}

// DB returns the selected database.
func (c *Client) DB() int { return c.attrs.db }

// User returns the authenticated user, or "" before AUTH.
func (c *Client) User() string {
	if u := c.account.perms.Load(); u != nil {
		return u.Name
	}
	return ""
}

// Name returns the name that CLIENT SETNAME or HELLO has set, or "".
func (c *Client) Name() string { return c.attrs.name }

// Library returns the library name set by CLIENT SETINFO, or "".
func (c *Client) Library() string { return c.attrs.libName }

// Kill closes the connection immediately, dropping unsent replies. Any goroutine may call it.
func (c *Client) Kill() {
	c.wire.Out.Abort() // close the socket before cancelling, so that cancelled commands cannot send replies
	c.cancel()
	c.loop.wake(c)
}

// SetPeerTimeout makes the operating system close the connection once the peer has been unresponsive for d. This
// detects power loss and partitions; an idle peer still answers keepalive probes. The shortest timeout set so far
// applies.
func (c *Client) SetPeerTimeout(d time.Duration) {
	d = max(d, 2*time.Second) // keepalive times are whole seconds
	if c.attrs.peerTimeout == 0 || d < c.attrs.peerTimeout {
		c.attrs.peerTimeout = d
		c.wire.SetPeerTimeout(d)
	}
}

// forgetUser returns the connection to its state before AUTH.
func (c *Client) forgetUser() {
	c.wire.SetAuthenticated(c.srv.users.reset(&c.account, &c.srv.accounts.users, c.srv.anonymous))
}

// infoLine returns the client's line in CLIENT LIST. Fields for unsupported features have Redis's idle values.
// Any goroutine may call it.
func (c *Client) infoLine(now time.Time) string {
	tracked := c.srv.trackingTable.of(c.id)
	c.attrs.mu.Lock()
	defer c.attrs.mu.Unlock()

	cmd := "NULL"
	if spec := c.lastCmd.Load(); spec != nil {
		cmd = spec.Name
	}
	user := listedUser(cmp.Or(c.User(), defaultUser)) // like Redis, show the default user before AUTH

	flags := ""
	if c.box.monitoring.Load() {
		flags += "O"
	}
	if c.box.subs.total() > 0 {
		flags += "P"
	}
	queued := c.tx.length.Load() - 1
	if queued >= 0 {
		flags += "x"
	}
	if c.blocked.Load() != nil {
		flags += "b"
	}
	redirect := int64(-1)
	if tracked != nil {
		flags += tracked.flags()
		redirect = tracked.options.Load().redirect
	}
	if c.attrs.noEvict {
		flags += "e"
	}
	if c.attrs.noTouch {
		flags += "T"
	}
	if flags == "" {
		flags = "N"
	}

	idle := max(now.UnixMilli()-c.lastActive.Load(), 0) / 1000
	waiting := c.wire.Out.Len()
	age := int64(now.Sub(c.created) / time.Second)
	subs := &c.box.subs.counts
	return fmt.Sprintf("id=%d addr=%s laddr=%s fd=%d name=%s age=%d idle=%d flags=%s db=%d "+
		"sub=%d psub=%d ssub=%d multi=%d qbuf=0 qbuf-free=0 argv-mem=0 multi-mem=0 rbs=0 rbp=0 obl=0 "+
		"oll=%d omem=%d tot-mem=%d events=r cmd=%s user=%s redir=%d resp=%d lib-name=%s lib-ver=%s",
		c.id, c.addr, c.laddr, c.wire.Descriptor(), c.attrs.name, age, idle, flags, c.attrs.db,
		subs[channels].Load(), subs[patterns].Load(), subs[shards].Load(), queued,
		min(waiting, 1), waiting, waiting, cmd, user, redirect, c.wire.Proto(), c.attrs.libName, c.attrs.libVer)
}

// listedUser returns a user's name as CLIENT LIST shows it. Spaces separate the fields, and [command.TrustedUser] has one.
func listedUser(name string) string { return strings.ReplaceAll(name, " ", "-") }
