package redisproto

import (
	"slices"
	"strings"

	"phonond/redisproto/acl"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// A user may learn the names of the keys that it may read, of the channels to which it may subscribe, and the rules of
// users if it may run ACL LIST. The permission for a command that reports on other clients adds nothing to that. Text
// that cannot be attributed to certain keys may name any, and so needs all.

// HiddenText replaces text that may name keys, for a user who may not read all of them.
const HiddenText = "(hidden: needs the permission %R~*)"

// HiddenArgs replaces the arguments of a call that the user may not see.
const HiddenArgs = "(arguments hidden)"

// ReadsAllKeys restricts a command to users who may read every key.
func (c Command) ReadsAllKeys() Command {
	c.Flags |= command.NeedsEveryKey
	return c
}

// MayRead reports whether the client may read a key. Any goroutine may call it.
func (c *Client) MayRead(key string) bool { return c.account.mayRead(key) }

// MayReadAll reports whether the client may read every key. Any goroutine may call it.
func (c *Client) MayReadAll() bool {
	u := c.account.perms.Load()
	return u != nil && mayReadAll(u)
}

func mayReadAll(u *acl.User) bool {
	return u.Unlimited() || u.MayUse(acl.Key{Access: acl.Read, Prefix: true})
}

// ReadablePatterns returns the glob patterns of the keys that the client may read.
func (c *Client) ReadablePatterns() []string { return c.account.perms.Load().KeyPatterns(acl.Read) }

// Reveal returns text that may name any key, or [HiddenText] if the client may not read them all.
func (c *Client) Reveal(text string) string {
	if text == "" || c.MayReadAll() {
		return text
	}
	return HiddenText
}

// maySeeCall reports whether a user may see the arguments of another user's call, whose arity must be valid.
func (t *table) maySeeCall(u *acl.User, spec *command.Spec, args [][]byte) bool {
	if u.Unlimited() || len(args) == 1+strings.Count(spec.Name, "|") {
		return true
	}
	if names, patterns := channelsOf(spec, args); len(names) > 0 {
		return !slices.ContainsFunc(names, func(name string) bool { return !maySeeChannel(u, name, patterns) })
	}
	keys := keysToCheck(spec, args)
	if len(keys) == 0 || spec.RunsScript() {
		return t.maySeeAnyCall(u, spec)
	}
	return !slices.ContainsFunc(keys, func(key acl.Key) bool {
		key.Access = acl.Read
		return !u.MayUse(key)
	})
}

// maySeeAnyCall reports whether a user may see a command's arguments, whatever they are.
func (t *table) maySeeAnyCall(u *acl.User, spec *command.Spec) bool {
	switch {
	case strings.HasPrefix(spec.Name, "acl|"):
		return t.maySeeRules(u)
	case spec.Has(command.PubSub), spec.Group == "pubsub", spec.RunsScript():
		return mayReadAll(u) && u.MaySubscribe("*", true)
	}
	return mayReadAll(u)
}

func (t *table) maySeeRules(u *acl.User) bool {
	why, _ := t.check(u, t.named([]byte("acl|list")), nil)
	return why == acl.Allowed
}

// MaySeeAudited reports whether the client may see the arguments in an [AuditEntry], of which only User, Name and Key
// matter. An unknown Name may be that of any command.
func (c *Client) MaySeeAudited(e AuditEntry) bool {
	u, t := c.account.perms.Load(), c.srv.table
	switch known := t.named([]byte(e.Name)); {
	case u.Name == e.User:
		return true
	case known == nil:
		return mayReadAll(u) && t.maySeeRules(u)
	case e.Key != "":
		return c.MayRead(e.Key)
	default:
		return known.spec.Arity == 1+strings.Count(e.Name, "|") || t.maySeeAnyCall(u, known.spec)
	}
}

// maySeeChannel reports whether a user may learn the name of a channel, or a pattern of channels.
func maySeeChannel(u *acl.User, name string, pattern bool) bool {
	key, named := keyOfEvent(name, "")
	return u.MaySubscribe(name, pattern) && (!named || key == "" || u.MayUse(acl.Key{Name: key, Access: acl.Read}))
}

// keyOfEvent returns the key that a message names if it is a keyspace event.
func keyOfEvent(channel, payload string) (key string, ok bool) {
	switch {
	case strings.HasPrefix(channel, "__keyspace@"):
		_, key, ok = strings.Cut(channel, "__:")
		return key, ok
	case strings.HasPrefix(channel, "__keyevent@"):
		return payload, true
	}
	return "", false
}

// maySeeDenial reports whether a user may see an entry of ACL LOG.
func maySeeDenial(u *acl.User, d *denial) bool {
	switch {
	case d.user == u.Name:
		return true
	case d.reason == reasons[acl.DeniedKey]:
		return u.MayUse(acl.Key{Name: d.object, Access: acl.Read})
	case d.reason == reasons[acl.DeniedChannel]:
		return maySeeChannel(u, d.object, false)
	}
	return true
}

// hideClientNames empties the names of other users' connections in lines of CLIENT LIST, unless the client may read all
// keys. Programs name their connections after their work.
func (c *Client) hideClientNames(lines string) string {
	if c.MayReadAll() {
		return lines
	}
	own := " user=" + listedUser(c.User()) + " "
	var b strings.Builder
	for line := range strings.Lines(lines) {
		if before, rest, ok := strings.Cut(line, " name="); ok && !strings.Contains(rest, own) {
			_, after, _ := strings.Cut(rest, " ")
			line = before + " name= " + after
		}
		b.WriteString(line)
	}
	return b.String()
}

// showsNames reports whether a command lists key names. Its reply is filtered instead of being denied.
func showsNames(spec *command.Spec) bool {
	switch spec.Name {
	case "keys", "scan", "lock.list", "lock.top":
		return true
	}
	return false
}

// filterReply removes the names and values of keys that the client's user may not read.
func (c *Client) filterReply(spec *command.Spec, args [][]byte, reply resp.Value) resp.Value {
	if spec.Name == "ref.records" { // its rows tell no more than REF.INSPECT, which needs no permission for GET
		return c.srv.cfg.FilterLocks(spec.Name, args, reply, c.account.mayRead)
	}
	if spec.ShowsOwners {
		reply = c.srv.cfg.FilterLocks(spec.Name, args, reply, c.mayGet)
	}
	if reply.Kind != resp.Array || !showsNames(spec) || c.MayReadAll() {
		return reply
	}
	hide := func(list resp.Value) resp.Value {
		list.Elems = slices.DeleteFunc(slices.Clone(list.Elems), func(v resp.Value) bool {
			if spec.ShowsOwners { // the list describes locks
				v = v.Field("key")
			}
			return !c.MayRead(v.Str)
		})
		return list
	}
	if spec.Join == command.Pages { // the reply is [cursor, list]
		return resp.List(reply.Elems[0], hide(reply.Elems[1]))
	}
	return hide(reply)
}
