package fsm

import (
	"strings"

	"phonond/fsm/internal/codec"
	"phonond/fsm/internal/dict"
	"phonond/fsm/internal/heapsize"
	"phonond/redisproto/resp"
)

// sessionState is a session: a client's lease on the locks, permits and references that it holds. When the
// session ends in a group, all its grants there are released: see [txn.stopSession]. A stored sessionState is
// immutable.
//
// Keep-alives are not replicated. The leader tracks them in memory, and proposes the end of a session that has
// had none for its TTL.
//
// A session lives in its home group. In each other group where it holds keys, it has a sub-session with the
// same id, which needs its own keep-alives. See package cluster/internal/route/sessionlease.
type sessionState struct {
	id     string // "name@homegroup"; name is the ID option of SESSION.OPEN, or random
	ttl    int64  // time in ms without a keep-alive after which the session expires
	name   string // NAME option of SESSION.OPEN; not part of the id
	meta   string // free-form metadata from the client
	client string // address and name of the client that opened the session
	user   string // the ACL user that opened the session; "" if unknown, as after a restore
	opened int64  // cluster clock in ms when the session was opened
	bound  string // id of the connection whose closing ends the session, or ""
	grace  int64  // delay in ms between the bound connection closing and the session ending
	losses int64  // how many grants the session has lost while it was open; FLUSHDB counts as one loss
	// incarnation distinguishes successive sessions with the same id: a later one has a higher number. A
	// sub-session has the number of its session.
	incarnation int64
	subSessions []subSession // the session's sub-sessions in other groups
}

// subSession records, in a session's home group, that the session has a sub-session in another group.
type subSession struct {
	group  string
	since  int64 // cluster clock in ms when a node last started or finished opening the sub-session
	opened bool  // the sub-session is confirmed open
}

// Limits on a session's TTL, in ms, and on the length of its id before the @, in bytes.
const (
	MinSessionTTL  = 1000
	MaxSessionTTL  = 24 * 60 * 60 * 1000
	maxSessionText = 64
)

// SessionGroup returns the home group of a session, which is the text after the @ in its id. It
// returns "" if the id is invalid.
func SessionGroup(id string) string {
	name, group, ok := strings.Cut(id, "@")
	if !ok || !ValidSessionName(name) {
		return ""
	}
	return group
}

// ValidSessionName reports whether s can be the text before the @ in a session's id.
func ValidSessionName(s string) bool {
	return len(s) > 0 && len(s) <= maxSessionText && !strings.ContainsFunc(s, func(r rune) bool {
		digit := r >= '0' && r <= '9'
		letter := (r >= 'a' && r <= 'z') || (r >= 'A' && r <= 'Z')
		return !digit && !letter && r != '-' && r != '_'
	})
}

func newSessions(h dict.Hasher) *dict.Dict[sessionState] { return dict.New(h, sessionWeight) }

// Session holds what the leader needs to expire a session whose keep-alives stop.
type Session struct {
	ID  string
	TTL int64 // keep-alive timeout in ms
	// Incarnation distinguishes successive sessions with the same id: see [SessionRetire].
	Incarnation int64
}

func (s *sessionState) summary() Session {
	return Session{ID: s.id, TTL: s.ttl, Incarnation: s.incarnation}
}

func (m *machine) Sessions(f func(Session) bool) {
	m.sessions.Each(func(_ string, s sessionState) bool { return f(s.summary()) })
}

func (m *machine) SessionCount() int { return m.sessions.Len() }

// session returns the open session with the given id, or nil.
func (v *view) session(id string) *sessionState {
	if v.tx != nil {
		if c := v.tx.sessions.latest(id); c != nil {
			if c.ended {
				return nil
			}
			return &c.sessionState
		}
	}
	if v.machine().sessions == nil {
		return nil
	}
	if n := v.machine().sessions.Get([]byte(id)); n != nil {
		return &n.Val
	}
	return nil
}

// stagedSession is a session that a command has opened, changed or ended.
type stagedSession struct {
	sessionState
	ended bool
}

// stagedSessions lists, in order, the session changes that one command has staged.
type stagedSessions struct {
	list  []stagedSession
	index map[string]int // position in list of each session's latest change; nil while list is short
}

func (s *stagedSessions) add(c stagedSession) {
	s.list = append(s.list, c)
	switch {
	case s.index != nil:
		s.index[c.id] = len(s.list) - 1
	case len(s.list) > fewKeys:
		s.index = map[string]int{}
		for i := range s.list {
			s.index[s.list[i].id] = i
		}
	}
}

// latest returns the latest change of a session, or nil.
func (s *stagedSessions) latest(id string) *stagedSession {
	if s.index != nil {
		if i, ok := s.index[id]; ok {
			return &s.list[i]
		}
		return nil
	}
	for i := len(s.list) - 1; i >= 0; i-- {
		if s.list[i].id == id {
			return &s.list[i]
		}
	}
	return nil
}

func (t *txn) putSession(s sessionState) { t.sessions.add(stagedSession{sessionState: s}) }

// countLoss increments the lost-grant counter of a session, if it is open.
func (t *txn) countLoss(id string) {
	if s := t.session(id); s != nil {
		changed := *s
		changed.losses++
		t.putSession(changed)
		t.notify(EventSession, "lost", []byte(id))
	}
}

func (t *txn) commitSessions() {
	m := t.machine()
	for i := range t.sessions.list {
		c := &t.sessions.list[i]
		m.sum.session(&c.sessionState, c.ended)
		if old := m.sessions.Get([]byte(c.id)); old != nil {
			m.rankSession(&old.Val, false)
		}
		if c.ended {
			m.sessions.Delete([]byte(c.id))
		} else {
			m.sessions.Set(c.id, c.sessionState)
			m.rankSession(&c.sessionState, true)
		}
		if m.cfg.SessionChanged != nil {
			m.cfg.SessionChanged(c.summary(), c.ended)
		}
	}
}

// The memory of a session and of a [subSession], without their strings.
const (
	sessionBytes    = 240
	subSessionBytes = 40
)

func sessionWeight(n *dict.Item[sessionState]) int64 {
	s := &n.Val
	total := sessionBytes + 2*heapsize.Text(s.id) + heapsize.Text(s.name) + heapsize.Text(s.meta) +
		heapsize.Text(s.client) + heapsize.Text(s.user) + heapsize.Text(s.bound)
	for _, p := range s.subSessions {
		total += subSessionBytes + heapsize.Text(p.group)
	}
	return total
}

func encodeSession(e *codec.Encoder, s *sessionState, version byte) {
	e.Text(s.id)
	e.Varint(s.ttl)
	for _, text := range []string{s.name, s.meta, s.client, s.bound} {
		e.Text(text)
	}
	for _, n := range []int64{s.opened, s.grace, s.losses, s.incarnation} {
		e.Varint(n)
	}
	e.Uvarint(uint64(len(s.subSessions)))
	for _, p := range s.subSessions {
		e.Text(p.group)
		e.Varint(p.since)
		e.Bool(p.opened)
	}
	if !legacyOmits(version, snapshotOwners) {
		e.Text(s.user)
	}
}

func decodeSession(d *codec.Decoder, version byte) sessionState {
	s := sessionState{
		id:          d.Text(),
		ttl:         d.Varint(),
		name:        d.Text(),
		meta:        d.Text(),
		client:      d.Text(),
		bound:       d.Text(),
		opened:      d.Varint(),
		grace:       d.Varint(),
		losses:      d.Varint(),
		incarnation: d.Varint(),
	}
	for range d.Repeat {
		s.subSessions = append(s.subSessions, subSession{group: d.Text(), since: d.Varint(), opened: d.Bool()})
	}
	if !legacyOmits(version, snapshotOwners) {
		s.user = d.Text()
	}
	return s
}

func (d *digest) session(s *sessionState, gone bool) {
	d.buf = append(d.buf, digestSession, byte(resp.Flag(gone).Int))
	d.string(s.id)
	if gone {
		return
	}
	for _, n := range []int64{s.ttl, s.opened, s.grace, s.losses, s.incarnation} {
		d.number(uint64(n))
	}
	for _, text := range []string{s.name, s.meta, s.client, s.bound} {
		d.string(text)
	}
	for _, p := range s.subSessions {
		d.string(p.group)
		d.number(uint64(p.since))
		d.buf = append(d.buf, byte(resp.Flag(p.opened).Int))
	}
	if s.user != "" { // an unknown user must not change the digest
		d.string(s.user)
	}
	d.spill()
}
