package acl

import (
	"slices"
	"strings"
	"unicode/utf8"

	"phonond/redisproto/glob"
)

// Access is what a command does to a key.
type Access byte

const (
	Read  Access = 1 << iota // reads the value
	Write                    // changes or deletes the key
)

// selector is a set of permissions. A call is allowed if any one of the user's selectors allows it.
type selector struct {
	commands []string // the command rules, such as "+get", in the order applied
	allowed  set      // the commands that the command rules allow
	keys     []keyPattern
	channels glob.List // the allowed channels
}

type keyPattern struct {
	access  Access
	pattern string
	matcher *glob.Pattern // pattern, compiled by addKeys
}

// allowsAll reports whether the pattern allows everything on every key.
func (k keyPattern) allowsAll() bool { return k.access == Read|Write && k.pattern == every }

// every is the glob pattern that matches all keys or channels.
const every = "*"

var (
	errSyntax       = redisError("Syntax error")
	errUnknown      = redisError("Unknown command or category name in ACL")
	errFirstArg     = redisError("only a subcommand may follow |; rules for other first arguments are not supported")
	errKeysClosed   = redisError("Adding a pattern after the * pattern (or the 'allkeys' flag) is not valid and does not have any effect. Try 'resetkeys' to start with an empty list of patterns")
	errTopicsClosed = redisError("Adding a pattern after the * pattern (or the 'allchannels' flag) is not valid and does not have any effect. Try 'resetchannels' to start with an empty list of channels")
)

// apply applies a rule such as "+get" or "~app:*".
func (s *selector) apply(c *Catalog, rule string) error {
	switch strings.ToLower(rule) {
	case "allcommands":
		rule = "+@all"
	case "nocommands":
		rule = "-@all"
	case "allkeys":
		rule = "~*"
	case "resetkeys":
		s.keys = nil
		return nil
	case "allchannels":
		rule = "&*"
	case "resetchannels":
		s.channels = nil
		return nil
	}
	switch {
	case rule == "":
		return nil
	case strings.ContainsAny(rule, " \t\r\n\v\f\x00") || !utf8.ValidString(rule):
		return errSyntax
	case rule[0] == '+' || rule[0] == '-':
		return s.applyCommand(c, strings.ToLower(rule))
	case rule[0] == '~':
		return s.addKeys(keyPattern{access: Read | Write, pattern: rule[1:]})
	case rule[0] == '%':
		return s.applyAccess(rule[1:])
	case rule[0] == '&':
		if s.hasChannels(every) && rule[1:] != every {
			return errTopicsClosed
		}
		if rule[1:] == every {
			s.channels = nil
		}
		if !s.hasChannels(rule[1:]) {
			s.channels = append(s.channels, glob.Compile(rule[1:]))
		}
		return nil
	}
	return errSyntax
}

// applyAccess applies a rule for keys that are only read, or only written, such as "R~app:*".
func (s *selector) applyAccess(rule string) error {
	kinds, pattern, ok := strings.Cut(rule, "~")
	k := keyPattern{pattern: pattern}
	for _, kind := range strings.ToUpper(kinds) {
		switch kind {
		case 'R':
			k.access |= Read
		case 'W':
			k.access |= Write
		default:
			return errSyntax
		}
	}
	if !ok || k.access == 0 {
		return errSyntax
	}
	return s.addKeys(k)
}

func (s *selector) addKeys(k keyPattern) error {
	if slices.ContainsFunc(s.keys, keyPattern.allowsAll) && !k.allowsAll() {
		return errKeysClosed
	}
	if k.allowsAll() {
		s.keys = nil
	}
	if at := slices.IndexFunc(s.keys, func(old keyPattern) bool { return old.pattern == k.pattern }); at >= 0 {
		s.keys[at].access |= k.access
		return nil
	}
	k.matcher = glob.Compile(k.pattern)
	s.keys = append(s.keys, k)
	return nil
}

// applyCommand applies a command, subcommand or category rule. It drops the earlier rules that it supersedes,
// so that the list does not grow without bound.
func (s *selector) applyCommand(c *Catalog, rule string) error {
	if err := s.allow(c, rule); err != nil {
		return err
	}
	name := rule[1:]
	s.commands = append(slices.DeleteFunc(s.commands, func(old string) bool {
		return name == "@all" || old[1:] == name || strings.HasPrefix(old[1:], name+"|")
	}), rule)
	return nil
}

// allow updates the set of allowed commands according to a "+" or "-" rule.
func (s *selector) allow(c *Catalog, rule string) error {
	if rule[1:] == "@all" {
		for id := range c.commands {
			s.allowed.put(id, rule[0] == '+')
		}
		return nil
	}
	members, ok := c.named(rule[1:])
	if !ok {
		if parent, _, part := strings.Cut(rule[1:], "|"); part && rule[0] == '+' && c.isLeaf(parent) {
			return errFirstArg
		}
		return errUnknown
	}
	for id := range c.commands {
		if members.has(id) {
			s.allowed.put(id, rule[0] == '+')
		}
	}
	return nil
}

// isLeaf reports whether name is a command without subcommands.
func (c *Catalog) isLeaf(name string) bool {
	members, ok := c.named(name)
	return ok && members.count() == 1
}

// Call is a command, with the keys and channels that it uses.
type Call struct {
	ID       int // the command's id; see [Catalog.ID]
	Keys     []Key
	Channels []string
	// Patterns is set if Channels are PSUBSCRIBE patterns, which must equal an allowed pattern literally.
	Patterns bool
}

// Key is a key that a [Call] uses, with the access that it needs.
type Key struct {
	Name   string
	Access Access
	// Prefix is set if the call uses all keys that start with Name.
	Prefix bool
}

// Reason is why a call is denied. A higher value means that the call passed more checks.
type Reason byte

const (
	Allowed Reason = iota
	DeniedCommand
	DeniedKey
	DeniedChannel
)

// check returns whether the selector allows a call. If not, object is the key or channel that it denies.
func (s *selector) check(call *Call) (reason Reason, object string) {
	if !s.allowed.has(call.ID) {
		return DeniedCommand, ""
	}
	for _, key := range call.Keys {
		if !s.mayUse(key) {
			if key.Prefix {
				key.Name += every
			}
			return DeniedKey, key.Name
		}
	}
	for _, name := range call.Channels {
		if !s.maySubscribe(name, call.Patterns) {
			return DeniedChannel, name
		}
	}
	return Allowed, ""
}

func (s *selector) mayUse(key Key) bool {
	return slices.ContainsFunc(s.keys, func(k keyPattern) bool {
		return k.access&key.Access == key.Access && k.covers(key)
	})
}

// covers reports whether the pattern matches a key or, if key.Prefix is set, every key with that prefix. The latter is
// recognized only for a pattern that is literal text followed by a star, such as "app:*".
func (k keyPattern) covers(key Key) bool {
	if !key.Prefix {
		return k.pattern == every || k.matcher.Match(key.Name)
	}
	prefix, open := strings.CutSuffix(k.pattern, every)
	return open && !strings.ContainsAny(prefix, `*?[\`) && strings.HasPrefix(key.Name, prefix)
}

func (s *selector) maySubscribe(name string, pattern bool) bool {
	if pattern {
		return s.hasChannels(every) || s.hasChannels(name)
	}
	return s.hasChannels(every) || s.channels.Match(name)
}

// includes reports whether s has all commands, key patterns and channel patterns of o.
func (s *selector) includes(o selector) bool {
	for i, commands := range o.allowed {
		if commands&^s.allowed[i] != 0 {
			return false
		}
	}
	for _, old := range o.keys {
		if !slices.ContainsFunc(s.keys, func(k keyPattern) bool {
			return k.access&old.access == old.access && (k.pattern == every || k.pattern == old.pattern)
		}) {
			return false
		}
	}
	return !slices.ContainsFunc(o.channels, func(p *glob.Pattern) bool { return !s.maySubscribe(p.String(), true) })
}

// hasChannels reports whether the selector has exactly this pattern of channels.
func (s *selector) hasChannels(pattern string) bool {
	return slices.ContainsFunc(s.channels, func(p *glob.Pattern) bool { return p.String() == pattern })
}

// Permissions describes a selector as ACL GETUSER does.
type Permissions struct{ Commands, Keys, Channels string }

func (s *selector) permissions() Permissions {
	var keys, channels []string
	for _, k := range s.keys {
		keys = append(keys, map[Access]string{Read: "%R~", Write: "%W~", Read | Write: "~"}[k.access]+k.pattern)
	}
	for _, p := range s.channels {
		channels = append(channels, "&"+p.String())
	}
	commands := s.commands
	if len(commands) == 0 || commands[0][1:] != "@all" {
		commands = append([]string{"-@all"}, commands...)
	}
	return Permissions{
		Commands: strings.Join(commands, " "),
		Keys:     strings.Join(keys, " "),
		Channels: strings.Join(channels, " "),
	}
}

// String returns the rules that recreate the selector.
func (s *selector) String() string {
	r := s.permissions()
	if !s.hasChannels(every) {
		r.Channels = strings.TrimSpace("resetchannels " + r.Channels)
	}
	return strings.TrimSpace(r.Keys + " " + r.Channels + " " + r.Commands)
}
