package sessionlease

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
)

// binding ties a session to the connection that keeps it alive.
//
// Each attempt to bind a session has a binding of its own, with a name that is unique in the cluster. It is added
// before the attempt is proposed. So once a name in the log stands for no open connection, it never will again.
type binding struct {
	name    string
	session string
	connID  int64
	conn    context.Context // done once the connection has closed
	ctx     context.Context // done once the binding is dropped
	cancel  context.CancelFunc
}

// origin says how a binding came about. A binding's name is RUN-NUMBER, the origin, and @NODE.
type origin string

const (
	explicit origin = "c" // the client has sent CONN
	adopted  origin = "a" // the client has acquired something after the session's connection had closed
)

func isAdopted(name string) bool { return strings.Contains(name, string(adopted)+"@") }

// nodeOf returns the node of a binding, or "" if its name has none, as in a session that release 0.5.0 has bound.
func nodeOf(name string) string {
	_, node, _ := strings.Cut(name, "@")
	return node
}

// maxBound limits the sessions bound to one connection, since each costs a goroutine.
const maxBound = 1000

// bindings holds the bindings of one node.
type bindings struct {
	ctx  context.Context
	node string
	run  string // a random id of this process, with which the names start

	mu        sync.Mutex
	last      int64 // the number of the latest binding
	bySession map[string][]*binding
	count     map[int64]int // by connection id
}

func newBindings(ctx context.Context, node string) *bindings {
	return &bindings{ctx: ctx, node: node, run: randomName(), bySession: map[string][]*binding{}, count: map[int64]int{}}
}

// add returns a new binding of a session to c, or nil if c has too many other sessions.
func (l *bindings) add(c Conn, session string, how origin) *binding {
	l.mu.Lock()
	defer l.mu.Unlock()
	again := slices.ContainsFunc(l.bySession[session], func(b *binding) bool { return b.connID == c.ID() })
	if l.count[c.ID()] >= maxBound && !again {
		return nil
	}
	l.last++
	name := fmt.Sprint(l.run, "-", l.last, how, "@", l.node)
	b := &binding{name: name, session: session, connID: c.ID(), conn: c.Context()}
	b.ctx, b.cancel = context.WithCancel(l.ctx)
	l.bySession[session] = append(l.bySession[session], b)
	l.count[b.connID]++
	return b
}

// drop removes a binding, which then stops keeping its session alive. b may be nil, or dropped already.
func (l *bindings) drop(b *binding) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if b == nil || !slices.Contains(l.bySession[b.session], b) {
		return
	}
	b.cancel()
	l.bySession[b.session] = slices.DeleteFunc(l.bySession[b.session], func(other *binding) bool { return other == b })
	if len(l.bySession[b.session]) == 0 {
		delete(l.bySession, b.session)
	}
	l.count[b.connID]--
	if l.count[b.connID] == 0 {
		delete(l.count, b.connID)
	}
}

// find returns the binding of a session with the given name, or nil.
func (l *bindings) find(session, name string) *binding {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, b := range l.bySession[session] {
		if b.name == name {
			return b
		}
	}
	return nil
}

// state returns what this node knows of the connection of a binding.
func (l *bindings) state(q connQuery) connState {
	if !strings.HasPrefix(q.Conn, l.run) {
		return connElsewhere
	}
	if b := l.find(q.Session, q.Conn); b != nil && b.conn.Err() == nil {
		return connOpen
	}
	return connClosed
}
