package redisproto

import (
	"strings"
	"time"
)

// DismissClients closes connections so that their clients ask a sentinel for the master again. selects chooses them by
// the time at which they connected; nil dismisses nobody.
//
// A connection is closed right after its next replies, so every command that was executed is answered. It stays open
// for as long as it has state that a new connection would lack: see [Client.mayBeDismissed].
func (s *Server) DismissClients(selects func(connected time.Time) bool) {
	if selects == nil {
		s.dismisses.Store(nil)
		return
	}
	dismisses := func(c *Client) bool { return selects(c.created) && c.mayBeDismissed() }
	s.dismisses.Store(&dismisses)
}

// mayBeDismissed reports whether the client could continue on a new connection without a loss.
func (c *Client) mayBeDismissed() bool {
	switch {
	case !c.mayUseSentinel(), c.localReads.always: // no sentinel names these ports as a master
	case strings.Contains(c.attrs.libName, ownLibrary): // it chooses its node without Sentinel
	case c.tx.open, len(c.tx.watched.versions) > 0:
	case c.box.listening(), c.box.redirects.Load(): // it would miss messages
	case c.tracked != nil && c.tracked.options.Load().redirect != 0: // its invalidations would stop unnoticed
	case c.out.drop.now(): // it would not learn that its next commands are lost
	case c.wire.Pipelined():
	default:
		return c.attrs.peerTimeout == 0 // otherwise a session is bound to the connection
	}
	return false
}
