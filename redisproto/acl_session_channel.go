package redisproto

import (
	"strings"

	"phonond/redisproto/acl"
	"phonond/redisproto/resp"
)

// SessionChannel, followed by a session id, is the channel that tells a client that it has lost locks. A client that
// misses the message finds out from SESSION.KEEPALIVE.
//
// Its messages say no more than that command does. So a user that may keep a session alive may subscribe to its channel
// too, whatever its rules say about channels and SUBSCRIBE. A rule for all these channels would reveal other sessions.
const SessionChannel = "__session__:"

// channelGrant is the permission to subscribe to a session's channel.
type channelGrant struct {
	user  string
	rules string // the user's rules, if the permission ends when they change; "" for the session's own user
}

// authorizeSessionChannels decides on a command that the rules of user u deny, if it concerns only the channels of
// sessions and channels that the rules allow.
func (c *Client) authorizeSessionChannels(u *acl.User, e *entry, args [][]byte) (errReply resp.Value, decided bool) {
	switch {
	case c.tx.open || c.srv.cfg.AuthorizeSession == nil || !c.srv.MayRun(u.Name, "session.keepalive"):
		return errReply, false
	case e.spec.Name != "subscribe":
		return errReply, e.spec.Name == "unsubscribe"
	}

	var ids []string
	for _, channel := range args[1:] {
		if why, _ := c.srv.table.check(u, e, [][]byte{args[0], channel}); why == acl.Allowed {
			continue
		}
		id, ok := strings.CutPrefix(string(channel), SessionChannel)
		if !ok {
			return errReply, false
		}
		ids = append(ids, id)
	}
	for _, id := range ids {
		owner, errReply := c.srv.cfg.AuthorizeSession(c, id)
		if errReply.IsError() {
			c.revokeUnusedGrants(args[1:])
			return errReply, true
		}
		grant := channelGrant{user: u.Name}
		if owner != u.Name {
			grant.rules = u.String()
		}
		c.sessions.channels.Store(SessionChannel+id, grant)
	}
	return errReply, len(ids) > 0
}

// revokeUnusedGrants forgets the permissions for those of the channels to which the client has not subscribed.
func (c *Client) revokeUnusedGrants(names [][]byte) {
	for _, name := range names {
		if !c.box.subs.has(channels, string(name)) {
			c.sessions.channels.Delete(string(name))
		}
	}
}

// maySubscribe reports whether the client may keep a subscription as user u. Any goroutine may call it.
func (c *Client) maySubscribe(u *acl.User, kind topic, name string) bool {
	if u.MaySubscribe(name, kind == patterns) {
		return true
	}
	stored, _ := c.sessions.channels.Load(name)
	grant, ok := stored.(channelGrant)
	return ok && kind == channels && grant.user == u.Name && (grant.rules == "" || grant.rules == u.String())
}
