package redisproto

import (
	"errors"
	"slices"
	"strconv"
	"strings"

	"phonond/redisproto/feature"
	"phonond/redisproto/resp"
)

// Up to 0.6.0: old nodes halt on the log entry of a command that they lack, and lack the built-in user of the trusted
// port.

// legacyReject rejects a call whose feature level the cluster has not reached, and reports whether it did.
func (c *Client) legacyReject(e *entry, args [][]byte) bool {
	level := e.spec.Level(args)
	if level == 0 {
		return false
	}
	errReply := c.srv.cfg.CheckFeatureLevel(level)
	if errReply.Kind == resp.None {
		return false
	}
	c.reject(e.spec, errReply)
	return true
}

// supports reports whether the cluster has reached a feature level.
func (s *Server) supports(level int) bool { return s.cfg.CheckFeatureLevel(level).Kind == resp.None }

// legacyNoTrustedUser reports whether a leader may fail that user's scripts, so that a client could take a lock and be
// unable to release it.
func (s *Server) legacyNoTrustedUser() bool { return !s.supports(feature.Trusted) }

var errTrustedNeedsUpgrade = errors.New("release 0.6.0 and older lack the built-in user of this port; " +
	"finish the upgrade, or set resp.trusted_user")

// Up to 0.5.0: old nodes do not know a session's user, and close only a client that is named.

// legacyOwnerless reports whether an acquisition's signature must omit the user.
func (s *Server) legacyOwnerless() bool { return !s.supports(feature.Owners) }

// legacyRejected reports whether a node has not understood a query.
func legacyRejected(answers []resp.Value) bool {
	return slices.ContainsFunc(answers, resp.Value.IsError)
}

// legacyKillByID closes a user's clients on other nodes one by one.
func (c *Client) legacyKillByID(user string, filters [][]byte) (killed int, errReply resp.Value) {
	list := c.listEverywhere(clientQuery("LIST"))
	if list.IsError() {
		return 0, list
	}
	for line := range strings.Lines(list.Str) {
		fields := strings.Fields(line)
		if id := strings.TrimPrefix(fields[0], "id="); slices.Contains(fields, "user="+user) && id != strconv.FormatInt(c.id, 10) {
			killed += int(c.countElsewhere(append(clientQuery("KILL", "ID", id), filters...)).Int)
		}
	}
	return killed, errReply
}

// Up to 0.4.0: old nodes reject a CLIENT LIST query without a filter.

// legacyListByType lists all clients, each of which is of type normal or pubsub.
func (c *Client) legacyListByType(args [][]byte) (answers []resp.Value) {
	for _, kind := range []string{"normal", "pubsub"} {
		some, _, _ := c.srv.backend.QueryNodes(c.ctx, [][]byte{args[0], args[1], []byte("TYPE"), []byte(kind)})
		answers = append(answers, some...)
	}
	return answers
}

// Up to 0.2.1: old nodes lack the commands that [command.Spec.Strict] names, and would parse the user of
// [command.WithAccount] as part of the tracking id.

// legacyNoStrict reports whether the client's own command must be logged.
func (s *Server) legacyNoStrict() bool { return !s.supports(feature.Merge) }

// legacyNoAccounts reports whether signatures omit all unrestricted users, and not only the default user.
func (s *Server) legacyNoAccounts() bool { return !s.supports(feature.Merge) }
