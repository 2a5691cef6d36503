package redisproto

import (
	"cmp"
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"phonond/redisproto/acl"
	"phonond/redisproto/clientconn"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// Client is a connection and its state: database, protocol version, name and so on. One goroutine at a time,
// the client's own or the event loop's, uses it and calls [Command.Run]. Other goroutines may call only methods
// documented as safe for that.
type Client struct {
	srv     *Server
	wire    *clientconn.Conn
	loop    *eventLoop // the event loop that may adopt the client
	id      int64
	addr    string
	laddr   string
	created time.Time
	ctx     context.Context
	cancel  context.CancelFunc
	quit    bool // close the connection once the pending replies are sent
	divert  bool // close the connection after the current pipeline: see [Server.DivertClients]

	account    account
	batch      batch
	out        output
	drop       dropped
	outage     outageState
	inLoop     loopMember
	localReads localReads

	multi      *transaction // non-nil between MULTI and EXEC
	watched    watches
	executing  bool          // EXEC is writing its reply, which no message may interrupt
	cause      *command.Call // while executing, the [Message.Cause] of the transaction's messages
	queued     atomic.Int64  // commands queued since MULTI; -1 outside a transaction
	waited     time.Duration // time the current command spent blocked, excluded from its latency
	halfClosed bool          // the client had already half-closed when its last command blocked

	subs      subscriptions
	box       mailbox
	tracked   *tracker    // non-nil while CLIENT TRACKING is on; also guarded by mu
	redirects atomic.Bool // the client is or was another client's tracking REDIRECT target

	lastCmd    atomic.Pointer[command.Spec]
	lastActive atomic.Int64 // time of the client's last activity, in Unix ms

	// mu guards the fields below. The connection's goroutine may read them without it, except unblock and
	// peerTimeout, which other goroutines also write.
	mu          sync.Mutex
	unblock     context.CancelCauseFunc // cancels the blocked command; nil if there is none
	db          int
	name        string
	libName     string
	libVer      string
	monitoring  bool
	noEvict     bool
	noTouch     bool
	peerTimeout time.Duration // the timeout from SetPeerTimeout; 0 if unset
}

// account is a client's identity and permissions.
type account struct {
	inProcess    *inProcessConn           // set for in-process connections, which need no password
	passwordHash string                   // SHA-256 of the login password, if any; guarded by Server.mu
	configured   bool                     // that password came from [Server.SetPasswords], not from rules; guarded by Server.mu
	deletingSelf atomic.Bool              // the client is deleting its own user, and must still get the reply
	perms        atomic.Pointer[acl.User] // nil before AUTH; replaced when the user's rules change
}

// batch holds pipelined commands not yet passed to the backend: either calls or messages, never both.
type batch struct {
	calls    []command.Call
	messages []Message // the messages of pipelined PUBLISH commands
	bytes    int       // total size of the batched arguments
	locals   []localReply
}

// localReply is the reply to a locally executed command, held until the batched commands before it have
// replied.
type localReply struct {
	after int // number of batched calls or messages that precede this reply
	value resp.Value
}

// output holds unsent replies.
type output struct {
	buf      []byte  // the encoded replies; nil if there are none
	pooled   *[]byte // backing array of buf, from the outputs pool
	commands int64   // commands run since the last flush, not yet added to [stats.Counters]
	unsent   int64   // approximate size of the replies not yet encoded into buf
	partial  bool    // part of the current reply has been sent
	overlong bool    // the current reply exceeds the client's output limit
}

// dropped records which replies CLIENT REPLY suppresses.
type dropped struct {
	all  bool // drop all replies (CLIENT REPLY OFF)
	this bool // drop the current command's reply
	next bool // drop the next command's reply (CLIENT REPLY SKIP)
}

// loopMember is the client's state with respect to the event loop.
type loopMember struct {
	loopState                    // the platform-specific part of the state
	executes        bool         // the event loop is running the client's commands, which must not block
	needsGoroutine  bool         // since its last flush, the client did something that the event loop cannot serve
	simplePipelines int          // consecutive pipelines that the event loop could have served
	longReplies     []resp.Value // replies that the event loop has left for the client's goroutine to write
}

// subscriptions holds the client's channels, patterns and shard channels.
type subscriptions struct {
	names  [topics]map[string]struct{}
	counts [topics]atomic.Int32 // number of subscriptions of each kind; any goroutine may read them
	// unannounced is set while other nodes may not know of a change: see [Client.announce].
	unannounced bool
}

func newClient(s *Server, id int64, conn net.Conn, config *tls.Config) *Client {
	c := &Client{
		srv: s, loop: s.loops[id%int64(len(s.loops))], id: id, created: time.Now(),
		addr: conn.RemoteAddr().String(), laddr: conn.LocalAddr().String(),
	}
	if in, ok := conn.(*inProcessConn); ok {
		c.account.inProcess = in
		if in.addr != "" {
			c.addr, c.name = in.addr, "console:"+cmp.Or(in.user, defaultUser)
		}
	}
	c.ctx, c.cancel = context.WithCancel(s.ctx)
	c.wire = s.transport.New(c.ctx, conn, config)
	c.lastActive.Store(c.created.UnixMilli())
	c.queued.Store(-1)
	c.forgetUser()
	return c
}

// ID returns the client id, which is unique on this server. Any goroutine may call it.
func (c *Client) ID() int64 { return c.id }

// Addr returns the peer's address. Any goroutine may call it.
func (c *Client) Addr() string { return c.addr }

// Context is cancelled when the connection closes. Any goroutine may call it.
func (c *Client) Context() context.Context { return c.ctx }

// DB returns the selected database.
func (c *Client) DB() int { return c.db }

// User returns the authenticated user, or "" before AUTH.
func (c *Client) User() string {
	if u := c.account.perms.Load(); u != nil {
		return u.Name
	}
	return ""
}

// Name returns the name that CLIENT SETNAME or HELLO has set, or "".
func (c *Client) Name() string { return c.name }

// Library returns the library name set by CLIENT SETINFO, or "".
func (c *Client) Library() string { return c.libName }

// Kill closes the connection immediately, dropping unsent replies. Any goroutine may call it.
func (c *Client) Kill() {
	c.wire.Out.Abort() // close the socket before cancelling, so that cancelled commands cannot send replies
	c.cancel()
	c.loop.wake(c)
}

// update runs f with mu held.
func (c *Client) update(f func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	f()
}

// setUser sets the authenticated user, nil for none. The caller holds Server.mu.
func (c *Client) setUser(u *acl.User) {
	c.account.passwordHash, c.account.configured = "", false
	c.account.perms.Store(u)
	c.wire.SetAuthenticated(u != nil)
}

// forgetUser returns the connection to its state before AUTH. The caller holds Server.mu.
func (c *Client) forgetUser() {
	switch {
	case c.account.inProcess != nil && c.account.inProcess.user == "":
		c.setUser(c.srv.inProcessUser)
	case c.account.inProcess != nil:
		c.setUser(c.srv.users.Load().byName[c.account.inProcess.user])
	case c.srv.anonymous || !c.srv.HasPassword():
		c.setUser(c.srv.users.Load().byName[defaultUser])
	default:
		c.setUser(nil)
	}
}

// infoLine returns the client's line in CLIENT LIST. Fields for unsupported features have Redis's idle values.
func (c *Client) infoLine(now time.Time) string {
	c.mu.Lock()
	defer c.mu.Unlock()
	cmd := "NULL"
	if spec := c.lastCmd.Load(); spec != nil {
		cmd = spec.Name
	}
	user := cmp.Or(c.User(), defaultUser) // like Redis, show the default user before AUTH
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
	waiting := c.wire.Out.Len()
	return fmt.Sprintf("id=%d addr=%s laddr=%s fd=%d name=%s age=%d idle=%d flags=%s db=%d sub=%d psub=%d ssub=%d multi=%d "+
		"qbuf=0 qbuf-free=0 argv-mem=0 multi-mem=0 rbs=0 rbp=0 obl=0 oll=%d omem=%d tot-mem=%d events=r cmd=%s user=%s "+
		"redir=%d resp=%d lib-name=%s lib-ver=%s",
		c.id, c.addr, c.laddr, c.wire.Descriptor(), c.name, int64(now.Sub(c.created)/time.Second), idle, flags, c.db,
		c.subs.counts[channels].Load(), c.subs.counts[patterns].Load(), c.subs.counts[shards].Load(), queued,
		min(waiting, 1), waiting, waiting, cmd, user, redirect, c.wire.Proto(), c.libName, c.libVer)
}
