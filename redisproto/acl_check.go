package redisproto

import (
	"bytes"
	"slices"
	"strings"
	"time"

	"phonond/redisproto/acl"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// rejectIfDenied rejects a command that the client's user may not run, and reports whether it did.
func (c *Client) rejectIfDenied(e *entry, args [][]byte) bool {
	u := c.account.perms.Load()
	if u == nil || u.Unlimited() {
		return false
	}
	why, what := c.srv.table.check(u, e, args)
	if why == acl.Allowed {
		return false
	}
	if errReply, decided := c.authorizeSessionChannels(u, e, args); decided {
		if errReply.IsError() {
			c.reject(e.spec, errReply)
		}
		return errReply.IsError()
	}
	c.noteDenial(why, objectOf(e, what))
	c.auditDenied(e.spec, args)
	c.reject(e.spec, deniedText(why, e))
	return true
}

// noteDenial records a denial of the client's command in ACL LOG.
func (c *Client) noteDenial(why acl.Reason, object string) {
	context := "toplevel"
	if c.tx.open {
		context = "multi"
	}
	c.srv.users.denials.note(denial{
		client:  c.infoLine(time.Now()),
		reason:  reasons[why],
		context: context,
		object:  object,
		user:    c.User(),
	})
}

// reasons are the reason strings of ACL LOG.
var reasons = map[acl.Reason]string{acl.DeniedCommand: "command", acl.DeniedKey: "key", acl.DeniedChannel: "channel"}

// objectOf returns the object of a denial for ACL LOG: the key or channel, or else the command name.
func objectOf(e *entry, what string) string {
	if what == "" {
		return e.spec.Name
	}
	return what
}

func deniedText(why acl.Reason, e *entry) resp.Value {
	switch why {
	case acl.DeniedKey:
		return resp.Err("NOPERM this user has no permissions to access one of the keys used as arguments")
	case acl.DeniedChannel:
		return resp.Err("NOPERM this user has no permissions to access one of the channels used as arguments")
	}
	return resp.Err("NOPERM this user has no permissions to run the '" + e.spec.Name + "' command")
}

// check returns acl.Allowed, or why a user may not execute a command. object is the key, channel or inner command
// that is denied, if any.
func (t *table) check(u *acl.User, e *entry, args [][]byte) (why acl.Reason, object string) {
	if u.Unlimited() || e.spec.Has(command.NoAuth) || t.alwaysAllows(u, e, args) {
		return acl.Allowed, ""
	}
	call := acl.Call{ID: e.id, Keys: keysToCheck(e.spec, args)}
	call.Channels, call.Patterns = channelsOf(e.spec, args)
	why, object = u.Check(&call)
	if why != acl.Allowed || e.spec.Calls == nil {
		return why, object
	}
	// A built-in script runs as Go code, so no redis.call checks its commands. Check here that the user may run each of
	// them on the script's keys.
	for _, name := range e.spec.Calls(args) {
		inner := t.byName[name]
		for i := range call.Keys {
			call.Keys[i].Access = accessTo(inner.spec)
		}
		call.ID = inner.id
		why, object = u.Check(&call)
		if why != acl.Allowed {
			return why, objectOf(inner, object)
		}
	}
	return acl.Allowed, ""
}

// alwaysAllows reports whether a user may make a call whatever its keys and channels are.
func (t *table) alwaysAllows(u *acl.User, e *entry, args [][]byte) bool {
	needsCheck := func(name string) bool { return !u.AlwaysAllows(t.byName[name].id) }
	return u.AlwaysAllows(e.id) && (e.spec.Calls == nil || !slices.ContainsFunc(e.spec.Calls(args), needsCheck))
}

// keysToCheck returns the keys that a call names, with the access that it needs. It omits the keys that REF.*
// commands derive from a resource name, because permission for that name covers them.
func keysToCheck(spec *command.Spec, args [][]byte) []acl.Key {
	switch {
	case showsNames(spec):
		return nil
	case spec.Has(command.NeedsEveryKey):
		return []acl.Key{{Access: accessTo(spec), Prefix: true}}
	case len(args) == 0:
		return nil
	case spec.Name == "sort" && hasAmbiguousStore(args):
		return []acl.Key{{Access: acl.Read | acl.Write, Prefix: true}}
	case spec.Patterns == nil:
	case len(spec.Patterns(args)) == 0:
	case spec.Name == "events":
		return []acl.Key{{Name: strings.TrimSuffix(string(args[1]), "*"), Access: acl.Read, Prefix: true}}
	default: // require access to all keys, because SORT's BY and GET patterns can name any
		return append(namedKeys(spec, args), acl.Key{Access: acl.Read, Prefix: true})
	}
	return namedKeys(spec, args)
}

// hasAmbiguousStore reports whether SORT stores into a key that is named like one of its options. The spec then takes
// the key for that option, and may name the wrong destination. Replicas of all releases must agree on a call's keys, so
// the spec cannot change.
func hasAmbiguousStore(args [][]byte) bool {
	for i := 2; i+1 < len(args); i++ {
		if !bytes.EqualFold(args[i], []byte("STORE")) {
			continue
		}
		switch strings.ToUpper(string(args[i+1])) {
		case "BY", "GET", "LIMIT", "STORE":
			return true
		}
	}
	return false
}

// namedKeys returns the keys among a call's arguments, with the access that it needs.
func namedKeys(spec *command.Spec, args [][]byte) []acl.Key {
	named, ok := spec.Keys(nil, args)
	switch {
	case !ok: // the command should reject these arguments; to be safe, require all keys
		return []acl.Key{{Access: acl.Read | acl.Write, Prefix: true}}
	case len(named) == 0:
		return nil
	}
	first, others := accessOf(spec, args)
	keys := make([]acl.Key, 0, len(named))
	for i, key := range named {
		flags := first
		if i > 0 {
			flags = others
		}
		// A key that is not among the arguments was derived from a resource name, whose permission covers it.
		if spec.MoreKeys == nil || slices.ContainsFunc(args[1:], func(arg []byte) bool {
			return bytes.Equal(arg, key)
		}) {
			keys = append(keys, acl.Key{Name: string(key), Access: parseAccess(flags)})
		}
	}
	return keys
}

func accessTo(spec *command.Spec) acl.Access {
	first, _ := access(spec)
	return parseAccess(first)
}

// parseAccess converts COMMAND INFO key flags. A command that reveals only a key's existence needs no access.
func parseAccess(flags string) (a acl.Access) {
	for flag := range strings.FieldsSeq(flags) {
		switch flag {
		case "access":
			a |= acl.Read
		case "insert", "delete", "update":
			a |= acl.Write
		}
	}
	return a
}

// channelsOf returns the channels in a call, or the patterns of channels to which the client wants to subscribe.
func channelsOf(spec *command.Spec, args [][]byte) (names []string, patterns bool) {
	switch spec.Name {
	case "publish", "spublish":
		return []string{string(args[1])}, false
	case "subscribe", "psubscribe", "ssubscribe":
		for _, arg := range args[1:] {
			names = append(names, string(arg))
		}
	}
	return names, spec.Name == "psubscribe"
}

// MayRun reports whether a user may execute a command without arguments.
func (s *Server) MayRun(user, name string) bool {
	u, e := s.users.named(user), s.table.byName[name]
	if u == nil || e == nil {
		return false
	}
	why, _ := s.table.check(u, e, nil)
	return why == acl.Allowed
}

// checkInScript is like [table.check] for a command called by a script, whose reply is not filtered.
func (t *table) checkInScript(u *acl.User, e *entry, args [][]byte) (why acl.Reason, object string) {
	if showsNames(e.spec) && !mayReadAll(u) {
		return acl.DeniedKey, "*"
	}
	return t.check(u, e, args)
}

// MayCall reports whether a script running as user may execute a command. The user "" is unrestricted.
//
// known is false if there is no such command.
func (s *Server) MayCall(user string, args [][]byte) (allowed, known bool) {
	e, known := s.table.find(args)
	if user == "" || !known {
		return known, known
	}
	u := s.users.named(user)
	if u == nil || !e.spec.ArityOK(len(args)) {
		return false, true
	}
	why, _ := s.table.checkInScript(u, e, args)
	return why == acl.Allowed, true
}

// CheckScriptCall returns an error reply, and logs the denial, if a script running as user may not execute a
// command. The user "" may execute anything.
func (s *Server) CheckScriptCall(user string, args [][]byte) (errReply resp.Value) {
	e, ok := s.table.find(args)
	if user == "" || !ok || !e.spec.ArityOK(len(args)) {
		return errReply
	}
	u := s.users.named(user)
	if u == nil {
		return resp.Err("ERR The user executing the script was deleted")
	}
	why, what := s.table.checkInScript(u, e, args)
	if why == acl.Allowed {
		return errReply
	}
	s.users.denials.note(denial{reason: reasons[why], context: "lua", object: objectOf(e, what), user: user})
	switch why {
	case acl.DeniedKey:
		return resp.Err("ERR The user executing the script can't access at least one of the keys mentioned in the command arguments")
	case acl.DeniedChannel:
		return resp.Err("ERR The user executing the script can't publish to the channel mentioned in the command")
	}
	return resp.Err("ERR The user executing the script can't run this command or subcommand")
}

// mayGet reports whether the client may read a string with GET.
func (c *Client) mayGet(key string) bool {
	u := c.account.perms.Load()
	if u == nil || u.Unlimited() {
		return u != nil
	}
	why, _ := u.Check(&acl.Call{ID: c.srv.table.byName["get"].id, Keys: []acl.Key{{Name: key, Access: acl.Read}}})
	return why == acl.Allowed
}

// MayUseAll reports whether the client's user is unrestricted.
func (c *Client) MayUseAll() bool {
	u := c.account.perms.Load()
	return u != nil && u.Unlimited()
}

// MayUseAllKeys is [Client.MayUse] for every key.
func (c *Client) MayUseAllKeys() bool {
	return c.mayUse(acl.Key{Access: acl.Read | acl.Write, Prefix: true})
}

// MayUse reports whether the client may read and write a key, by a selector that allows a command on sessions.
func (c *Client) MayUse(key string) bool {
	return c.mayUse(acl.Key{Name: key, Access: acl.Read | acl.Write})
}

func (c *Client) mayUse(key acl.Key) bool {
	u := c.account.perms.Load()
	if u == nil || u.Unlimited() || !u.MayUse(key) {
		return u != nil && u.Unlimited()
	}
	return slices.ContainsFunc(c.srv.table.onSessions, func(e *entry) bool {
		why, _ := u.Check(&acl.Call{ID: e.id, Keys: []acl.Key{key}})
		return why == acl.Allowed
	})
}
