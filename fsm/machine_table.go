package fsm

import (
	"slices"
	"sync"

	"phonond/fsm/internal/cmdarg"
	"phonond/fsm/internal/cmddef"
	"phonond/fsm/internal/datatype"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// The commands of this package see the whole view and transaction.
type (
	commandDef = cmddef.Def[*view, *txn]
	commandRow = cmddef.Row[*view, *txn]
	writeFunc  = func(t *txn, args [][]byte) resp.Value
)

// read and write start the row of a read command and of a write command.
var (
	read  = cmddef.Read[*view, *txn]
	write = cmddef.Write[*view, *txn]
)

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
	if c.Prechecked {
		c.Write = prechecked(c.NoOp, c.Write)
	}
	c.Subs = slices.Clone(c.Subs) // copy, so that the caller's slice is not modified
	for i := range c.Subs {
		c.Subcommands = append(c.Subcommands, &c.Subs[i].Spec)
		t.add(&c.Subs[i])
	}
}

// prechecked returns a handler that runs write only if noOp has no reply.
func prechecked(noOp func(*view, [][]byte) (resp.Value, bool), write writeFunc) writeFunc {
	return func(t *txn, args [][]byte) resp.Value {
		if reply, ok := noOp(&t.view, args); ok {
			return reply
		}
		return write(t, args)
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
	name := cmdarg.AppendLower(buf[:0], args[0])
	c := t.byName[string(name)]
	if c == nil || len(c.Subs) == 0 {
		return c
	}
	if len(args) < 2 || len(args[1]) > maxName {
		return nil
	}
	return t.byName[string(cmdarg.AppendLower(append(name, '|'), args[1]))]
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

// DataCommands returns the command table of the data groups, that is, all but the system group.
var DataCommands = sync.OnceValue(func() Table {
	return newTable(
		stringCommands, keyCommands, expireCommands, scanCommands, objectCommands, memoryCommands, serverCommands,
		adopt(datatype.HashCommands), adopt(datatype.ListCommands), adopt(datatype.SetCommands),
		adopt(datatype.ZSetCommands), adopt(datatype.GeoCommands),
		scriptCommands, versionCommands, positionCommands,
		adopt(datatype.BitmapCommands), adopt(datatype.HyperLogLogCommands),
		lcsCommands, sortCommands, swapdbCommands, dumpCommands, adopt(datatype.BlockingCommands), compareCommands,
		lockCommands, semCommands, refCommands, jobCommands, aggregatorCommands, sessionCommands, sessionOwnerCommands,
		guardCommands, journalCommands,
		tokenCommands, timeCommands, levelCommands, publishCommands, backupCommands, restoreCommands,
		emptyRestoreCommands, migrationCommands,
		everywhereCommands, adopt(datatype.StreamCommands),
		legacyCommands,
	)
})

// Call returns a one-element batch with a call of a command from [DataCommands].
func Call(args ...string) []command.Call { return []command.Call{DataCommands().Call(args...)} }
