package fsm

import (
	"slices"
	"strings"
	"sync"

	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// readFunc and writeFunc are the handlers of commands.
type (
	readFunc  = func(v *view, args [][]byte) resp.Value
	writeFunc = func(t *txn, args [][]byte) resp.Value
)

// commandDef is an entry of the command table: a spec and its handler. Exactly one of Read and Write is set,
// unless the command is a container with Subs. Handlers are called only with arguments that satisfy the arity.
type commandDef struct {
	command.Spec
	// Read computes the reply from the state. It changes nothing.
	Read readFunc
	// Write stages its changes in t. If it returns an error, they are dropped.
	Write writeFunc
	// NoOp, if not nil, is the fast path for a write that would change nothing, such as SET NX on an existing
	// key. The leader sends its reply without a log entry. ok is false if the command would change the state.
	NoOp func(v *view, args [][]byte) (reply resp.Value, ok bool)
	// Grows, if not nil, reports whether a call would enlarge the state. It is for writes without the DenyOOM
	// flag.
	Grows func(v *view, args [][]byte) bool
	// Effect, if not nil, rewrites a script's call into a deterministic one for the log, given the reply that
	// the script got. It returns nil if the call had no effect. Without Effect, the call is logged as it is.
	Effect func(args [][]byte, reply resp.Value) [][]byte
	// Waits is set for a blocking command.
	Waits *waitDef
	// Session, if not nil, returns the session that a valid call names. It is for commands that do not block.
	Session func(args [][]byte) string
	// Subs are the subcommands of a container such as SCRIPT. Their names are
	// "script|load".
	Subs []commandDef
}

// Table is the set of commands of a machine. It is immutable.
//
// [DataCommands] and [NewTable] return the only implementation that a machine accepts.
type Table interface {
	// Specs returns the specs of all commands, including containers, in declaration order.
	Specs() []*command.Spec
	// Lookup returns the command that args invoke, or nil. It ignores case, and does not allocate.
	Lookup(args [][]byte) *command.Spec
	// Call returns a call of a command in the table.
	Call(args ...string) command.Call
	// Undo returns a call that compensates for a blocking call whose client disconnected before getting the reply:
	// it pushes back the popped elements, or releases the grant. It returns nil if the call took nothing, or moved
	// its element to another list. If the pop emptied the key, the elements are restored but the key's deadline and
	// token are not.
	Undo(args [][]byte, reply resp.Value) (undo [][]byte)
	// LatestIDs returns an internal call that fetches the last id of each stream for which an XREAD call specifies
	// $. ok is false if there is none. A blocked XREAD may be retried on a new leader, where $ would mean a later
	// id, so it must first be resolved with [WithLatestIDs].
	LatestIDs(c command.Call) (ask command.Call, ok bool)
	// Effect returns the deterministic call to log for a script's call c, given its reply. On any replica and at any
	// later time, it changes the state as c did when the script ran. ok is false if c changed nothing.
	Effect(c command.Call, reply resp.Value) (effect command.Call, ok bool)
}

type table struct {
	byName map[string]*commandDef
	specs  []*command.Spec
}

// newTable builds a table from lists of commands. It panics on a duplicate or overlong name, or if a command
// does not have exactly one handler.
func newTable(lists ...[]commandDef) *table {
	t := &table{byName: map[string]*commandDef{}}
	cmds := slices.Concat(lists...)
	for i := range cmds {
		t.add(&cmds[i])
		t.specs = append(t.specs, &cmds[i].Spec)
	}
	return t
}

func (t *table) add(c *commandDef) {
	if t.byName[c.Name] != nil {
		panic("fsm: command " + c.Name + " is declared twice")
	}
	if len(c.Name) > maxName {
		panic("fsm: command " + c.Name + " has too long a name")
	}
	t.byName[c.Name] = c
	if len(c.Subs) == 0 && (c.Read == nil) == (c.Write == nil) {
		panic("fsm: command " + c.Name + " needs one function")
	}
	c.Subs = slices.Clone(c.Subs) // copy, so that the caller's slice is not modified
	for i := range c.Subs {
		c.Subcommands = append(c.Subcommands, &c.Subs[i].Spec)
		t.add(&c.Subs[i])
	}
}

func (t *table) Specs() []*command.Spec { return t.specs }

// maxName is the maximum length of a command name, including names like "script|load".
const maxName = 48

func (t *table) Lookup(args [][]byte) *command.Spec {
	if c := t.lookup(args); c != nil {
		return &c.Spec
	}
	return nil
}

func (t *table) lookup(args [][]byte) *commandDef {
	if len(args) == 0 || len(args[0]) > maxName {
		return nil
	}
	var buf [2*maxName + 1]byte
	name := appendLower(buf[:0], args[0])
	c := t.byName[string(name)]
	if c == nil || len(c.Subs) == 0 {
		return c
	}
	if len(args) < 2 || len(args[1]) > maxName {
		return nil
	}
	return t.byName[string(appendLower(append(name, '|'), args[1]))]
}

func (t *table) Call(args ...string) command.Call {
	c := command.Call{Args: make([][]byte, len(args))}
	for i, a := range args {
		c.Args[i] = []byte(a)
	}
	c.Spec = t.Lookup(c.Args)
	return c
}

func (t *table) Effect(c command.Call, reply resp.Value) (effect command.Call, ok bool) {
	cmd := t.lookup(c.Args)
	if cmd.Effect == nil {
		return c, true
	}
	args := cmd.Effect(c.Args, reply)
	if args == nil {
		return c, false
	}
	return command.Call{Spec: t.Lookup(args), DB: c.DB, Args: args}, true
}

func appendLower(dst, b []byte) []byte {
	for _, c := range b {
		if 'A' <= c && c <= 'Z' {
			c += 'a' - 'A'
		}
		dst = append(dst, c)
	}
	return dst
}

// DataCommands returns the command table of the data groups, that is, all but the system group.
var DataCommands = sync.OnceValue(func() Table {
	return newTable(
		stringCommands, keyCommands, expireCommands, scanCommands, objectCommands, memoryCommands, serverCommands,
		hashCommands, listCommands, setCommands, zsetCommands, geoCommands, scriptCommands, versionCommands,
		positionCommands, bitmapCommands, hyperloglogCommands, lcsCommands, sortCommands, swapdbCommands,
		dumpCommands, blockingCommands, compareCommands,
		lockCommands, semCommands, refCommands, jobCommands, aggregatorCommands, sessionCommands, sessionOwnerCommands,
		journalCommands,
		tokenCommands, timeCommands, levelCommands, backupCommands, restoreCommands, migrationCommands,
		everywhereCommands, streamCommands,
	)
})

// Call returns a one-element batch with a call of a command from [DataCommands].
func Call(args ...string) []command.Call { return []command.Call{DataCommands().Call(args...)} }

// read and write declare a read command and a write command.

func read(name string, arity, firstKey int, f readFunc, syntax, summary string) commandDef {
	return commandDef{Read: f, Spec: spec(name, arity, firstKey, command.ReadOnly, syntax, summary)}
}

func write(name string, arity, firstKey int, f writeFunc, syntax, summary string) commandDef {
	return commandDef{Write: f, Spec: spec(name, arity, firstKey, command.Write, syntax, summary)}
}

// container declares a command that has only subcommands.
func container(name, summary string, subs ...commandDef) commandDef {
	return commandDef{Subs: subs, Spec: spec(name, -2, 0, 0, "", summary)}
}

// spec follows the conventions of Redis. arity counts the command's name too, and -n means at least n arguments.
// firstKey is the index of the first key in the arguments, or 0 if no key has a fixed position.
func spec(name string, arity, firstKey int, flags command.Flags, syntax, summary string) command.Spec {
	return command.Spec{
		Name:     name,
		Arity:    arity,
		Flags:    flags,
		FirstKey: firstKey,
		LastKey:  firstKey,
		KeyStep:  min(firstKey, 1),
		Syntax:   syntax,
		Summary:  summary,
	}
}

// The following methods set the options of a command. They are chained after read or write.

func (c commandDef) flags(f command.Flags) commandDef {
	c.Flags |= f
	return c
}

func (c commandDef) lastKey(last, step int) commandDef {
	c.LastKey = last
	c.KeyStep = step
	return c
}

func (c commandDef) numKeys(at int) commandDef {
	c.NumKeys = at
	return c
}

// keyword declares that the command's keys follow the keyword word. The search for it starts at args[from].
func (c commandDef) keyword(word string, from int) commandDef {
	c.Keyword = word
	c.KeywordFrom = from
	c.KeywordKeys = streamKeys
	return c
}

func (c commandDef) moreKeys(f func(args [][]byte) [][]byte) commandDef {
	c.MoreKeys = f
	return c
}

// keyOptions declares the options whose argument is a key, such as STORE. If one is repeated, the command uses
// its last key, but key extraction reports all of them, because it does not validate the arguments.
func (c commandDef) keyOptions(names ...string) commandDef {
	c.KeyOptions = names
	return c.moreKeys(func(args [][]byte) (keys [][]byte) {
		for _, name := range names {
			for i := -c.Arity; i+1 < len(args); i++ { // the options follow the required arguments
				if is(args[i], name) {
					keys = append(keys, args[i+1])
				}
			}
		}
		return keys
	})
}

func (c commandDef) readingForm(name string) commandDef {
	c.ReadOnlyVariant = name
	return c
}

// signed declares which calls are logged with their client's address and name.
func (c commandDef) signed(f func(args [][]byte) bool) commandDef {
	c.Signed = f
	return c
}

func (c commandDef) calls(f func(args [][]byte) []string) commandDef {
	c.Calls = f
	return c
}

func (c commandDef) scatter(s command.Scatter) commandDef {
	c.Scatter = s
	return c
}

func (c commandDef) join(j command.Join) commandDef {
	c.Join = j
	return c
}

func (c commandDef) wakes(w command.Wakes) commandDef {
	c.Wakes = w
	return c
}

func (c commandDef) scripting(s command.Scripting) commandDef {
	c.Scripting = s
	return c
}

func (c commandDef) patterns(f func(args [][]byte) [][]byte) commandDef {
	c.Patterns = f
	return c
}

// access overrides the key flags (such as RW): one value for the first key, and optionally one for the rest.
func (c commandDef) access(first string, others ...string) commandDef {
	c.Access = first
	c.OtherAccess = strings.Join(others, "")
	return c
}

func (c commandDef) accessBy(f func(args [][]byte) string) commandDef {
	c.AccessBy = f
	return c
}

func (c commandDef) unknownKeys(access ...string) commandDef {
	c.UnknownKeys = access
	return c
}

func (c commandDef) categories(names ...string) commandDef {
	c.Categories = names
	return c
}

func (c commandDef) complexity(text string) commandDef {
	c.Complexity = text
	return c
}

func (c commandDef) level(f func(args [][]byte) int) commandDef {
	c.CallLevel = f
	return c
}

// atLevel is the argument of [commandDef.level] if all calls need the same feature level.
func atLevel(level int) func([][]byte) int { return func([][]byte) int { return level } }

func (c commandDef) rewrite(f func(args [][]byte) [][]byte) commandDef {
	c.Rewrite = f
	return c
}

func (c commandDef) audit(policy command.AuditPolicy) commandDef {
	c.Audit.Policy = policy
	return c
}

// showArgs declares that no argument contains a secret or a value, so that the audit log shows them.
func (c commandDef) showArgs() commandDef {
	c.Audit.Show = command.ShowAll
	return c
}

func (c commandDef) strict(f func(mayRead bool) string) commandDef {
	c.Strict = f
	return c
}

func (c commandDef) tooLong(f func(args [][]byte) string) commandDef {
	c.TooLong = f
	return c
}

func (c commandDef) showsOwners() commandDef {
	c.ShowsOwners = true
	return c
}

func (c commandDef) since(version string) commandDef {
	c.Since = version
	return c
}

func (c commandDef) noOp(f func(*view, [][]byte) (resp.Value, bool)) commandDef {
	c.NoOp = f
	return c
}

// precheck is like noOp, but f also runs before the handler, which therefore sees only the calls that f has let pass.
func (c commandDef) precheck(f func(*view, [][]byte) (resp.Value, bool)) commandDef {
	handler := c.Write
	c.Write = func(t *txn, args [][]byte) resp.Value {
		if reply, ok := f(&t.view, args); ok {
			return reply
		}
		return handler(t, args)
	}
	return c.noOp(f)
}

func (c commandDef) effect(f func([][]byte, resp.Value) [][]byte) commandDef {
	c.Effect = f
	return c
}

func (c commandDef) grows(f func(*view, [][]byte) bool) commandDef {
	c.Grows = f
	return c
}

func (c commandDef) waits(w *waitDef) commandDef {
	c.Waits = w
	return c.flags(command.Blocking)
}

func (c commandDef) session(f func([][]byte) string) commandDef {
	c.Session = f
	return c
}

// group sets the group that COMMAND DOCS shows for cmds.
func group(name string, cmds ...commandDef) []commandDef {
	for i := range cmds {
		cmds[i].Group = name
		group(name, cmds[i].Subs...)
	}
	return cmds
}

// versionGated marks commands that the first release does not support.
func versionGated(cmds []commandDef) []commandDef {
	for i := range cmds {
		cmds[i].Flags |= command.VersionGated
		versionGated(cmds[i].Subs)
	}
	return cmds
}
