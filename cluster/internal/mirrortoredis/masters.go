package mirrortoredis

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"phonond/cluster/internal/tasks"
)

// After a failover, the old master may come back as a master. The writers of all groups must then choose the same one,
// without talking to each other. They do so by the cursors of all groups, and review the choice regularly.

const (
	// surveyInterval is how often a node with several addresses reviews its choice of a master.
	surveyInterval = 5 * time.Second
	// abandonedAfter is by how much the cursors in a master must be older than in another to count as abandoned.
	abandonedAfter = takeoverTimeout + maxRetryDelay
)

// errOtherMaster is returned when a writer must move to another master.
var errOtherMaster = errors.New("another master has the newer copy")

// master is a connection to a server that accepts writes.
type master struct {
	conn    *connection
	cursors []cursor // this cluster's cursors, sorted by group; zero where the server has none
}

// lastWritten returns the Unix time in ms at which a cursor was last written.
func (m master) lastWritten() (ms int64) {
	for _, at := range m.cursors {
		ms = max(ms, at.writtenAt())
	}
	return ms
}

// compare returns 1 if m is the better choice, like [cmp.Compare]. If both masters are written to, the first group
// with different cursors decides. Its writer stays where it is, so the choice is stable.
func (m master) compare(o master) int {
	a, b := m.lastWritten(), o.lastWritten()
	if a != 0 && b != 0 && max(a-b, b-a) > abandonedAfter.Milliseconds() {
		return cmp.Compare(a, b)
	}
	return slices.CompareFunc(m.cursors, o.cursors, cursor.compare)
}

// survey is the result of dialing all addresses.
type survey struct {
	began   time.Time
	chosen  string   // the address of the master to write to
	rejects []string // the addresses of the other masters
}

// dial connects to the master with the newest copy, or the first on a tie. The connection watches the cursor key.
func (m *mirror) dial(ctx context.Context, key string) (*connection, error) {
	result := survey{began: time.Now()}
	conns, err := dialAll(ctx, m.target(), key)
	if err != nil {
		return nil, err
	}
	best := conns[0]
	if len(conns) > 1 {
		best = m.choose(ctx, conns)
	}

	result.chosen = best.addr
	for _, conn := range conns {
		if conn == best {
			continue
		}
		if !conn.server.sameRun(best.server) { // two addresses can lead to one server
			result.rejects = append(result.rejects, conn.addr)
		}
		conn.close()
	}
	m.survey.store(result)
	return best, nil
}

func (m *mirror) choose(ctx context.Context, conns []*connection) *connection {
	var keys []string
	for _, group := range slices.Sorted(slices.Values(m.cfg.Layout.Groups())) {
		keys = append(keys, m.cursorKey(group))
	}

	best := master{conn: conns[0]}
	for _, conn := range conns {
		// A server that fails here has no cursors to show, and loses.
		cursors, _ := conn.cursors(ctx, conn.cursorDB, keys)
		for i, at := range cursors {
			if at.cluster != m.cfg.Cluster && !m.isPredecessor(at, m.cfg.Layout.Restored()) {
				cursors[i] = cursor{}
			}
		}
		if next := (master{conn: conn, cursors: cursors}); next.compare(best) > 0 {
			best = next
		}
	}
	return best.conn
}

// surveyMasters dials all addresses regularly, so that an address that does not respond delays no writer.
func (m *mirror) surveyMasters(ctx context.Context) {
	for tasks.Sleep(ctx, surveyInterval) {
		if conn, err := m.dial(ctx, m.cursorKey("")); err == nil {
			conn.close()
		} else {
			m.survey.store(survey{})
		}
	}
}

// checkMaster returns errOtherMaster if a survey since the copier's dial has preferred another master. A survey that
// did not reach this master proves nothing. It returns errNameMoved if the connection's host name has moved.
func (c *copier) checkMaster() error {
	if name := c.mirror.names[c.conn.addr]; name != nil && name.hasLeft(c.conn) {
		return errNameMoved
	}
	if s := c.mirror.survey.load(); s.began.After(c.conn.opened) && slices.Contains(s.rejects, c.conn.addr) {
		return errOtherMaster
	}
	return nil
}
