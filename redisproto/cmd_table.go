package redisproto

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// Command is a command that the node answers itself, without the backend. If it has subcommands, Run handles a
// call that names none; if Run is nil, such a call is rejected.
type Command struct {
	command.Spec
	// Run returns the reply, or the zero value to send none. args[0] is the command name, and the arity is
	// valid. Run may retain args but must not modify them. It has exclusive use of c.
	Run func(c *Client, args [][]byte) resp.Value
	// Early lets Run execute before earlier commands of the pipeline, on which it must not depend. Replies stay
	// in order.
	Early bool
	// Unqueued makes the command run immediately inside MULTI.
	Unqueued bool
	// Subs are the subcommands, named "container|sub". The server adds a HELP made from their
	// specs if there is none.
	Subs []Command
}

// entry is a command or subcommand in the command table.
type entry struct {
	id    int // the command's id in the acl.Catalog
	spec  *command.Spec
	run   func(c *Client, args [][]byte) resp.Value // nil for a data command, which the backend executes
	early bool
	// unqueued is set if the command runs immediately inside MULTI.
	unqueued bool
	// dataless is set if the command's handler accesses keys only through [Client.exec]. Any other command may
	// have seen the leader's latest state, so later READONLY reads must be at least as recent.
	dataless bool
	// simple is set if the command never blocks and changes neither the connection's mode nor its permissions,
	// so that the event loop can run it.
	simple bool
	// blocks is set if a call may block in the backend. Many do not, such as XREADGROUP without BLOCK.
	blocks bool
	subs   map[string]*entry // subcommands by lower-case name
}

// table finds commands by name. It is immutable once it is created.
type table struct {
	entries []*entry // all commands except internal ones, sorted by name
	byName  map[string]*entry
	// onSessions holds the commands that name a session.
	onSessions []*entry
}

// maxName is an upper bound on the length of a command name.
const maxName = 64

// newTable builds the table from the backend's specs and the node's own commands. It panics on a duplicate
// name.
func newTable(specs []*command.Spec, rows ...[]Command) *table {
	t := &table{byName: map[string]*entry{}}
	for _, spec := range specs {
		if spec.Has(command.Internal) {
			continue
		}
		e := dataEntry(spec)
		for _, sub := range spec.Subcommands {
			e.add(dataEntry(sub))
		}
		t.add(e)
	}
	for _, row := range slices.Concat(rows...) {
		if e := t.byName[row.Name]; e != nil && e.subs != nil && len(row.Subs) > 0 {
			e.join(row)
		} else {
			t.add(newEntry(row))
		}
	}
	for _, e := range t.entries {
		if e.subs != nil && e.subs["help"] == nil {
			e.add(newEntry(helpCommand(e)))
		}
		if e.spec.Has(command.SessionAware) || e.spec.Group == "session" && !e.spec.Has(command.NeedsEveryKey) {
			t.onSessions = append(t.onSessions, e)
		}
	}
	slices.SortFunc(t.entries, func(a, b *entry) int { return cmp.Compare(a.spec.Name, b.spec.Name) })
	return t
}

// dataEntry creates the entry of a command that the backend executes.
func dataEntry(spec *command.Spec) *entry {
	blocks := spec.Has(command.Blocking)
	return &entry{spec: spec, simple: !blocks, blocks: blocks}
}

// join adds locally answered subcommands to a command whose other subcommands the backend executes.
func (e *entry) join(row Command) {
	for _, sub := range row.Subs {
		sub.Group = e.spec.Group
		e.add(newEntry(sub))
	}
}

// newEntry creates the entry of a command that this node answers.
func newEntry(row Command) *entry {
	spec := row.Spec
	e := &entry{
		spec:     &spec,
		run:      row.Run,
		early:    row.Early,
		unqueued: row.Unqueued,
		dataless: row.Early || spec.Name == "exec" || spec.Name == "readonly" || spec.Name == "readwrite",
		simple: row.Early && spec.Group == "connection" &&
			!spec.Has(command.NoAuth) && !strings.HasPrefix(spec.Name, "command"),
	}
	if row.Run == nil && (len(row.Subs) == 0 || spec.ArityOK(1)) {
		panic("redisproto: command " + spec.Name + " has nothing to run")
	}
	for _, sub := range row.Subs {
		sub.Group = spec.Group
		e.add(newEntry(sub))
	}
	return e
}

func (t *table) add(e *entry) {
	if t.byName[e.spec.Name] != nil {
		panic("redisproto: command " + e.spec.Name + " is declared twice")
	}
	t.byName[e.spec.Name] = e
	t.entries = append(t.entries, e)
}

func (e *entry) add(sub *entry) {
	_, name, ok := strings.Cut(sub.spec.Name, "|")
	if !ok || e.subs[name] != nil {
		panic("redisproto: subcommand " + sub.spec.Name + " of " + e.spec.Name + " is declared twice or misnamed")
	}
	if e.subs == nil {
		e.subs = map[string]*entry{}
	}
	e.subs[name] = sub
}

// find returns the entry of a command. If there is none, ok is false, and e is the container if
// only the subcommand is unknown, else nil. It does not allocate.
func (t *table) find(args [][]byte) (e *entry, ok bool) {
	var buf [maxName]byte
	e = t.byName[string(lower(&buf, args[0]))]
	if e == nil {
		return nil, false
	}
	if e.subs == nil || len(args) == 1 {
		return e, true
	}
	if sub := e.subs[string(lower(&buf, args[1]))]; sub != nil {
		return sub, true
	}
	return e, false
}

// named returns the entry with a name in the form of COMMAND INFO: "get" or "client|id".
func (t *table) named(name []byte) *entry {
	cmdName, subName, isSub := strings.Cut(string(name), "|")
	args := [][]byte{[]byte(cmdName), []byte(subName)}
	if !isSub {
		args = args[:1]
	}
	e, ok := t.find(args)
	if !ok || isSub != strings.Contains(e.spec.Name, "|") {
		return nil
	}
	return e
}

// all returns all commands, each followed by its subcommands.
func (t *table) all() (list []*entry) {
	for _, e := range t.entries {
		list = append(append(list, e), e.sorted()...)
	}
	return list
}

// sorted returns the subcommands, sorted by name.
func (e *entry) sorted() []*entry {
	return slices.SortedFunc(maps.Values(e.subs), func(a, b *entry) int {
		return cmp.Compare(a.spec.Name, b.spec.Name)
	})
}

// lower returns name in lower case, stored in buf. It returns nil if name is too long to be a command.
func lower(buf *[maxName]byte, name []byte) []byte {
	if len(name) > len(buf) {
		return nil
	}
	for i, c := range name {
		if c >= 'A' && c <= 'Z' {
			c += 'a' - 'A'
		}
		buf[i] = c
	}
	return buf[:len(name)]
}

// helpCommand generates a container's HELP subcommand from the specs of its other subcommands.
func helpCommand(e *entry) Command {
	container := e.spec
	return Command{
		Spec: command.Spec{
			Name:       container.Name + "|help",
			Arity:      2,
			Flags:      command.Loading | command.Stale | command.Local,
			Group:      container.Group,
			Since:      "5.0.0",
			Complexity: "O(1)",
			Summary:    "Shows the subcommands.",
		},
		Early: true,
		Run: func(*Client, [][]byte) resp.Value {
			lines := []resp.Value{resp.Status(strings.ToUpper(container.Name) +
				" <subcommand> [<arg> [value] [opt] ...]. Subcommands are:")}
			for _, sub := range e.sorted() {
				_, name, _ := strings.Cut(sub.spec.Name, "|")
				lines = append(lines, resp.Status(strings.TrimSpace(strings.ToUpper(name)+" "+sub.spec.Syntax)),
					resp.Status("    "+sub.spec.Summary))
			}
			return resp.List(lines...)
		},
	}
}

const adminFlags = command.Admin | command.Local | command.Stale | command.NoScript

// AdminCommand declares a cluster administration command that each node answers itself; package
// cluster/internal/commands/admin implements them. By default it is audited without its arguments; see
// [Command.Unaudited] and [Command.ShowArgs].
func AdminCommand(
	name string, arity int, complexity, syntax, summary string, run func(args [][]byte) resp.Value,
) Command {
	return Command{
		Spec: command.Spec{
			Name:       name,
			Arity:      arity,
			Flags:      adminFlags,
			Group:      "cluster",
			Complexity: complexity,
			Syntax:     syntax,
			Summary:    summary,
		},
		Run: func(_ *Client, args [][]byte) resp.Value { return run(args) },
	}
}

// AdminContainer declares an administration command that has only subcommands.
func AdminContainer(name, summary string, subs ...Command) Command {
	return Command{
		Spec: command.Spec{
			Name:    name,
			Arity:   -2,
			Flags:   adminFlags,
			Group:   "cluster",
			Syntax:  "subcommand [arg ...]",
			Summary: summary,
		},
		Subs: subs,
	}
}
