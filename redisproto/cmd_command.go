package redisproto

import (
	"slices"
	"strings"

	"phonond/redisproto/command"
	"phonond/redisproto/glob"
	"phonond/redisproto/resp"
)

// flagNames are the flags that COMMAND INFO shows, in Redis's order.
var flagNames = []struct {
	name string
	has  func(s *command.Spec) bool
}{
	{"write", changesKeys},
	{"readonly", func(s *command.Spec) bool { return readsKeys(s) || s.Has(command.ReadOnlyScript) }},
	{"denyoom", with(command.DenyOOM)},
	{"admin", with(command.Admin)},
	{"pubsub", with(command.PubSub)},
	{"noscript", with(command.NoScript)},
	{"blocking", with(command.Blocking)},
	{"loading", with(command.Loading)},
	{"stale", with(command.Stale)},
	{"skip_monitor", (*command.Spec).RunsScript},
	{"skip_slowlog", with(command.NoSlowlog)},
	{"fast", with(command.Fast)},
	{"no_auth", with(command.NoAuth)},
	{"no_mandatory_keys", (*command.Spec).RunsScript},
	{"no_multi", with(command.NoMulti)},
	{"allow_busy", with(command.AllowBusy)},
	{"movablekeys", func(s *command.Spec) bool {
		return s.NumKeys > 0 || s.KeywordKeys != nil || s.MoreKeys != nil || s.UnknownKeys != nil
	}},
}

func with(f command.Flags) func(*command.Spec) bool {
	return func(s *command.Spec) bool { return s.Has(f) }
}

func readsKeys(s *command.Spec) bool   { return s.Has(command.ReadOnly) && !s.Has(command.HideAccess) }
func changesKeys(s *command.Spec) bool { return s.Has(command.Write) && !s.Has(command.HideAccess) }

// categoryNames lists the ACL categories: Redis's in its order, then phonond's own.
var categoryNames = []string{
	"keyspace", "read", "write", "set", "sortedset", "list", "hash", "string", "bitmap", "hyperloglog", "geo",
	"stream", "pubsub", "admin", "fast", "slow", "blocking", "dangerous", "connection", "transaction", "scripting",
	"lock", "session", "reference",
}

// groupCategory maps command groups to ACL categories. An unlisted group has the category of the same name; ""
// means that only the command's flags determine its categories.
var groupCategory = map[string]string{
	"generic":      "keyspace",
	"server":       "",
	"cluster":      "",
	"pubsub":       "",
	"sorted-set":   "sortedset",
	"transactions": "transaction",
	"aggregator":   "reference",
}

// categories returns the ACL categories of e, in Redis's order.
func (e *entry) categories() []string {
	if e.subs != nil && !e.spec.ArityOK(1) {
		return []string{"slow"} // a container command, such as CLIENT, only groups subcommands
	}
	s := e.spec
	has := map[string]bool{
		"read": readsKeys(s), "write": changesKeys(s), "pubsub": s.Has(command.PubSub),
		"admin": s.Has(command.Admin), "dangerous": s.Has(command.Admin), "blocking": s.Has(command.Blocking),
		"fast": s.Has(command.Fast), "slow": !s.Has(command.Fast),
	}
	others := s.Categories
	if others == nil {
		others = []string{s.Group}
		if name, ok := groupCategory[s.Group]; ok {
			others[0] = name
		}
	}
	for _, name := range others {
		has[name] = true
	}
	return slices.DeleteFunc(slices.Clone(categoryNames), func(name string) bool { return !has[name] })
}

// flags returns the names of e's flags, in Redis's order.
func (e *entry) flags() (names []string) {
	s := *e.spec
	if e.subs != nil && !s.ArityOK(1) { // a container command, such as CLIENT, only groups subcommands
		s.Flags = 0
	}
	for _, f := range flagNames {
		if f.has(&s) {
			names = append(names, f.name)
		}
	}
	return names
}

// info describes e as COMMAND INFO does. The tips are always empty:
//
//	name arity flags first-key last-key key-step categories tips key-specs subcommands
func (e *entry) info() resp.Value {
	s := e.spec
	var cats, subs []resp.Value
	for _, cat := range e.categories() {
		cats = append(cats, resp.Status("@"+cat))
	}
	for _, sub := range e.sorted() {
		subs = append(subs, sub.info())
	}
	first := s.FirstKey
	last := s.LastKey
	step := s.KeyStep
	if s.LastChannel != 0 {
		first, last, step = 1, s.LastChannel, 1
	}
	return resp.List(
		resp.Str(s.Name), resp.Int(s.Arity), flagSet(strings.Join(e.flags(), " ")),
		resp.Int(first), resp.Int(last), resp.Int(step),
		resp.Value{Kind: resp.Set, Elems: cats}, resp.Value{Kind: resp.Set},
		resp.Value{Kind: resp.Set, Elems: keySpecs(s)}, resp.Value{Kind: resp.Set, Elems: subs},
	)
}

// docs returns e's name and description for COMMAND DOCS. It omits the machine-readable argument list, because
// a spec has only a syntax string.
func (e *entry) docs() []resp.Value {
	s := e.spec
	about := []resp.Value{resp.Str("summary"), resp.Str(s.Summary)}
	if s.Since != "" {
		about = append(about, resp.Str("since"), resp.Str(s.Since))
	}
	about = append(about, resp.Str("group"), resp.Str(s.Group))
	if s.Complexity != "" {
		about = append(about, resp.Str("complexity"), resp.Str(s.Complexity))
	}
	if subs := e.sorted(); len(subs) > 0 {
		var of []resp.Value
		for _, sub := range subs {
			of = append(of, sub.docs()...)
		}
		about = append(about, resp.Str("subcommands"), resp.Pairs(of...))
	}
	return []resp.Value{resp.Str(s.Name), resp.Pairs(about...)}
}

// COMMAND
func commandAll(c *Client, _ [][]byte) resp.Value {
	var all []resp.Value
	for _, e := range c.srv.table.entries {
		all = append(all, e.info())
	}
	return resp.List(all...)
}

// COMMAND COUNT
func commandCount(c *Client, _ [][]byte) resp.Value { return resp.Int(len(c.srv.table.entries)) }

// COMMAND INFO [name [name ...]]
func commandInfo(c *Client, args [][]byte) resp.Value {
	if len(args) == 2 {
		return commandAll(c, args)
	}
	var some []resp.Value
	for _, name := range args[2:] {
		if e := c.srv.table.named(name); e != nil {
			some = append(some, e.info())
		} else {
			some = append(some, resp.Null)
		}
	}
	return resp.List(some...)
}

// COMMAND DOCS [name [name ...]]
func commandDocs(c *Client, args [][]byte) resp.Value {
	var pairs []resp.Value
	if len(args) == 2 {
		for _, e := range c.srv.table.entries {
			pairs = append(pairs, e.docs()...)
		}
	}
	for _, name := range args[2:] {
		if e := c.srv.table.named(name); e != nil {
			pairs = append(pairs, e.docs()...)
		}
	}
	return resp.Pairs(pairs...)
}

// COMMAND LIST [FILTERBY MODULE name | ACLCAT category | PATTERN pattern]
func commandList(c *Client, args [][]byte) resp.Value {
	keep := func(*entry) bool { return true }
	switch {
	case len(args) == 2:
	case len(args) == 5 && strings.EqualFold(string(args[2]), "FILTERBY"):
		text := string(args[4])
		switch strings.ToLower(string(args[3])) {
		case "module":
			keep = func(*entry) bool { return false }
		case "aclcat":
			keep = func(e *entry) bool { return slices.Contains(e.categories(), strings.ToLower(text)) }
		case "pattern":
			if refusal := glob.Refusal(args[4]); refusal != "" {
				return resp.Err(refusal)
			}
			pattern := glob.Compile(strings.ToLower(text))
			keep = func(e *entry) bool { return pattern.Match(e.spec.Name) }
		default:
			return resp.ErrSyntax
		}
	default:
		return resp.ErrSyntax
	}
	var names []string
	for _, e := range c.srv.table.all() {
		if keep(e) {
			names = append(names, e.spec.Name)
		}
	}
	return resp.Strs(names...)
}
