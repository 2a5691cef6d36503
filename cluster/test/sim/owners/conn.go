package owners

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"phonond/redisproto/resp"
	"phonond/scripts/lab/history"
	"phonond/scripts/lab/history/suite"
)

// database is one that no other workload uses.
const database = "3"

// conn is a connection, and what its client knows of the node's end of it.
type conn struct {
	suite.Conn
	user   user
	node   string
	broken bool
	used   bool // it has opened or bound a session, or acquired in one
	// openAt is the latest time at which the node is known to have had the connection open: when a command was sent
	// that has succeeded. closedAt is when the node was seen to have closed it, or [history.Never].
	openAt, closedAt time.Duration
}

// result is the outcome of a command.
type result struct {
	resp.Value
	conn           *conn
	args           []string
	sent, returned time.Duration
	unknown        bool // the command may take effect, even later
}

func (r result) ok() bool { return !r.unknown && !r.IsError() }

func (r result) is(prefix string) bool { return r.IsError() && strings.HasPrefix(r.Str, prefix+" ") }

// unavailable reports whether the command was not applied for a reason that a fault can have.
func (r result) unavailable() bool {
	return !r.is("NOPERM") && history.Classify(r.Value, nil) == history.Rejected
}

func (r result) String() string {
	return fmt.Sprintf("%q of user %s, sent to node %s at %v, got %.300s",
		r.args, r.conn.user.name, r.conn.node, r.sent, show(r.Value))
}

func show(v resp.Value) string {
	switch {
	case v.Kind == resp.Integer:
		return fmt.Sprint(v.Int)
	case len(v.Elems) == 0:
		return fmt.Sprintf("%q", v.Str)
	}
	var elems []string
	for _, e := range v.Elems {
		elems = append(elems, show(e))
	}
	return fmt.Sprint(elems)
}

// dial connects to a node as a user. If it fails, the connection is broken.
func (a *application) dial(u user, node string) *conn {
	c := &conn{user: u, node: node, closedAt: history.Never}
	var err error
	a.unlocked(func() { c.Conn, err = a.Dial(node) })
	if err != nil {
		c.Conn, c.broken = nil, true
		return c
	}
	login := []string{"AUTH", u.name, password}
	r := a.pipe(c, []string{"SELECT", database}, login)
	if r.is("WRONGPASS") { // a recovery has lost the user
		r = a.pipe(c, u.definition(), login)
	}
	if !r.ok() {
		c.close()
	}
	return c
}

// dialAny connects to a random node.
func (a *application) dialAny(u user) *conn {
	return a.dial(u, pick(a.rng, slices.Concat(a.Regions...)...))
}

func (c *conn) close() {
	c.broken = true
	if c.Conn != nil {
		c.Close()
	}
}

var errNotSent = resp.Err("TRYAGAIN the connection is broken, so the command was not sent")

func (a *application) do(c *conn, args ...string) result { return a.pipe(c, args) }

// pipe sends commands together, and returns the result of the last. For EXEC, it returns that of the command before.
func (a *application) pipe(c *conn, commands ...[]string) result {
	last := len(commands) - 1
	r := result{Value: errNotSent, conn: c, args: commands[last], sent: a.Now(), returned: a.Now()}
	if c.broken {
		return r
	}
	var replies []resp.Value
	var err error
	a.unlocked(func() { replies, err = c.Pipe(commands) })
	r.returned = a.Now()
	if err != nil {
		c.close()
		r.Value, r.unknown = resp.Value{}, true
		return r
	}
	r.Value = replies[last]
	if r.args[0] == "EXEC" {
		r.args = commands[last-1]
		if queued := replies[last-1]; queued.IsError() {
			r.Value = queued
		} else if len(r.Elems) == 1 {
			r.Value = r.Elems[0]
		}
	}
	r.unknown = history.Classify(r.Value, nil) == history.Unknown
	if r.ok() {
		c.openAt = r.sent
	}
	return r
}

// disconnect closes an idle connection. It records how long that was open, and whether the node has noticed.
func (a *application) disconnect(c *conn) {
	if a.do(c, "PING").ok() {
		c.HangUp()
		var err error
		a.unlocked(func() { _, err = c.Next() })
		if errors.Is(err, io.EOF) {
			c.closedAt = a.Now()
		}
	}
	c.close()
}
