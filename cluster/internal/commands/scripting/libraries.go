package scripting

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"phonond/cluster/internal/control/health"
	"phonond/cluster/internal/control/metadata"
	"phonond/cluster/internal/group"
	"phonond/cluster/internal/group/scripts"
	"phonond/cluster/internal/late"
	"phonond/cluster/internal/peer/rpc"
	"phonond/cluster/internal/route"
	"phonond/fsm"
	"phonond/fsm/lua"
	"phonond/fsm/system"
	"phonond/redisproto"
	"phonond/redisproto/command"
	"phonond/redisproto/glob"
	"phonond/redisproto/resp"
)

// Commands implements the FUNCTION commands. They are called only after the node has started.
type Commands struct {
	Scripts Scripts
	State   *metadata.State
	Peers   *rpc.Peers
	Router  *late.Value[*route.Router]
	Groups  group.Local
	Memory  *health.Memory

	// unconfirmed has the targets of the changes through this node that some node has not confirmed. A repetition of
	// the command changes nothing, but must not succeed any earlier.
	unconfirmed sync.Map
}

// Command returns the FUNCTION command with its subcommands. FCALL is a data command and belongs to package
// fsm.
func (c *Commands) Command() redisproto.Command {
	row := func(
		name string,
		arity int,
		complexity, syntax, summary string,
		flags command.Flags,
		run func(*redisproto.Client, [][]byte) resp.Value,
	) redisproto.Command {
		return redisproto.Command{
			Spec: command.Spec{
				Name:       name,
				Arity:      arity,
				Flags:      flags | command.Local | command.NoScript,
				Since:      "7.0.0",
				Complexity: complexity,
				Syntax:     syntax,
				Summary:    summary,
			},
			Run: run,
		}
	}

	// A function runs with its caller's permissions and may contain any code, so users restricted to some keys
	// may neither change nor read libraries.
	const shared = command.NeedsEveryKey
	return redisproto.Command{
		Spec: command.Spec{
			Name:    "function",
			Arity:   -2,
			Flags:   command.Local | command.NoScript,
			Group:   "scripting",
			Since:   "7.0.0",
			Summary: "Manages libraries of functions.",
		},
		Subs: []redisproto.Command{
			row("function|load", -3, "O(N)", "[REPLACE] code",
				"Loads a library of functions on all nodes and returns its name.",
				shared|command.Write|command.DenyOOM, c.load),
			row("function|delete", 3, "O(N)", "library",
				"Deletes a library with its functions.",
				shared|command.Write, c.delete).ShowArgs(),
			row("function|flush", -2, "O(N)", "[ASYNC|SYNC]",
				"Deletes all libraries.",
				shared|command.Write, c.flush).ShowArgs(),
			row("function|list", -2, "O(N)", "[LIBRARYNAME pattern] [WITHCODE]",
				"Lists the libraries and their functions.",
				shared, c.list),
			row("function|dump", 2, "O(N)", "",
				"Serializes all libraries for FUNCTION RESTORE. The format is that of Redis 7.0.",
				shared, c.dump),
			row("function|restore", -3, "O(N)", "payload [FLUSH|APPEND|REPLACE]",
				"Loads libraries from a FUNCTION DUMP payload of phonond or Redis 7.0.",
				shared|command.Write|command.DenyOOM, c.restore),
			row("function|kill", 2, "O(1)", "", "Does the same as SCRIPT KILL.", command.AllowBusy, c.kill).Audited(),
			row("function|stats", 2, "O(N)", "",
				"Returns the longest-running function in the cluster, and the numbers of libraries and functions.",
				shared|command.AllowBusy, c.stats),
		},
	}
}

// Handlers returns the RPC handlers that these commands call on other nodes.
func (c *Commands) Handlers() map[string]rpc.Handler {
	return map[string]rpc.Handler{
		// returns the longest-running function on this node
		"function": rpc.JSON(func(struct{}) (runningFunction, error) { return c.longest(), nil }),
	}
}

// replyError wraps an error reply as an error.
type replyError struct{ reply resp.Value }

func (r replyError) Error() string { return r.reply.Str }

// allLibraries is the target of a change that names no library.
const allLibraries = ""

// change updates the cluster's libraries and waits until all reachable nodes have applied the update. The
// callback may run several times, each time with the latest libraries; if it returns an error reply, nothing
// changes. target is the library that the command names.
//
// A change that retires code fails unless every node confirms it, because the caller takes a reply to mean that the
// code no longer runs. Other changes do not, so that programs which load their library at each start can start during
// an outage.
func (c *Commands) change(
	ctx context.Context, target string, change func(list []system.Library) ([]system.Library, resp.Value),
) (errReply resp.Value) {
	_, confirm := c.unconfirmed.Load(target)
	s, err := c.State.Change(ctx, func(s *system.State) error {
		list, errReply := change(s.Libraries)
		switch size := system.LibrariesSize(list); {
		case errReply.IsError():
			return replyError{errReply}
		case size > system.MaxLibraries:
			return replyError{resp.Err(fmt.Sprintf("ERR the function libraries would total %d bytes (limit %d)",
				size, system.MaxLibraries))}
		case len(list) > 0 || len(s.Libraries) > 0:
			confirm = confirm || system.RetiresCode(s.Libraries, list)
			s.Libraries = list
		}
		return nil
	})
	if refused, ok := errors.AsType[replyError](err); ok {
		return refused.reply
	}
	if confirm { // also after an error, whose outcome may be unknown
		c.unconfirmed.Store(target, nil)
	}
	if err != nil {
		return resp.Failure(err)
	}
	if !confirm {
		c.State.AwaitResponsive(ctx, s.Epoch)
		return errReply
	}
	if missing := c.State.AwaitRunning(ctx, s.Epoch); len(missing) > 0 {
		return resp.Err("TIMEOUT the functions are changed, but node " + strings.Join(missing, ", ") +
			" has not confirmed it, and may run the old ones until it is back; " +
			"make sure that it is stopped, or retry when it is back")
	}
	c.unconfirmed.Delete(target)
	return errReply
}

// FUNCTION LOAD [REPLACE] code
func (c *Commands) load(client *redisproto.Client, args [][]byte) resp.Value {
	options := args[2 : len(args)-1]
	code := string(args[len(args)-1])
	for _, option := range options {
		if !strings.EqualFold(string(option), "REPLACE") {
			return resp.Err("ERR Unknown option given: " + resp.OneLine(string(option)))
		}
	}

	name, errReply := lua.LibraryName(code)
	switch {
	case c.Memory.Full():
		return resp.ErrNoMemory
	case errReply.IsError():
		return errReply
	}

	var loaded *system.Library
	errReply = c.change(client.Context(), name, func(list []system.Library) ([]system.Library, resp.Value) {
		others, replaced := withoutLibraries(list, []system.Library{{Name: name}})
		if replaced != "" && len(options) == 0 {
			return nil, resp.Err("ERR Library '" + name + "' already exists")
		}
		if loaded == nil {
			l, errReply := c.Scripts.newLibrary(client.Context(), name, code)
			if errReply.IsError() {
				return nil, errReply
			}
			loaded = &l
		}
		return joinLibraries(others, []system.Library{*loaded})
	})
	if errReply.IsError() {
		return errReply
	}
	return resp.Str(name)
}

// FUNCTION DELETE library
func (c *Commands) delete(client *redisproto.Client, args [][]byte) resp.Value {
	name := string(args[2])
	errReply := c.change(client.Context(), name, func(list []system.Library) ([]system.Library, resp.Value) {
		others, deleted := withoutLibraries(list, []system.Library{{Name: name}})
		if _, repeated := c.unconfirmed.Load(name); deleted == "" && !repeated {
			return nil, resp.Err("ERR Library not found")
		}
		return others, resp.Value{}
	})
	return okUnless(errReply)
}

func okUnless(errReply resp.Value) resp.Value {
	if errReply.IsError() {
		return errReply
	}
	return resp.OK
}

// FUNCTION FLUSH [ASYNC|SYNC]
func (c *Commands) flush(client *redisproto.Client, args [][]byte) resp.Value {
	switch {
	case len(args) > 3:
		return errSubcommand(args)
	case len(args) == 3 && !strings.EqualFold(string(args[2]), "SYNC") && !strings.EqualFold(string(args[2]), "ASYNC"):
		return resp.Err("ERR FUNCTION FLUSH only supports SYNC|ASYNC option")
	}
	deleteAll := func([]system.Library) ([]system.Library, resp.Value) { return nil, resp.Value{} }
	return okUnless(c.change(client.Context(), allLibraries, deleteAll))
}

func errSubcommand(args [][]byte) resp.Value {
	return resp.Err("ERR unknown subcommand or wrong number of arguments for '" + string(args[1]) +
		"'. Try FUNCTION HELP.")
}

// FUNCTION LIST [LIBRARYNAME pattern] [WITHCODE]
func (c *Commands) list(_ *redisproto.Client, args [][]byte) resp.Value {
	pattern, named, code := "*", false, false
	for i := 2; i < len(args); i++ {
		switch option := string(args[i]); {
		case !code && strings.EqualFold(option, "WITHCODE"):
			code = true
		case named || !strings.EqualFold(option, "LIBRARYNAME"):
			return resp.Err("ERR Unknown argument " + resp.OneLine(option))
		case i+1 == len(args):
			return resp.Err("ERR library name argument was not given")
		default:
			i++
			if refusal := glob.Refusal(args[i]); refusal != "" {
				return resp.Err(refusal)
			}
			pattern = strings.ToLower(string(args[i]))
			named = true
		}
	}

	list, wanted := []resp.Value{}, glob.Compile(pattern)
	for _, l := range c.State.Load().Libraries {
		if !wanted.Match(strings.ToLower(l.Name)) {
			continue
		}
		about := []any{"library_name", l.Name, "engine", "LUA", "functions", resp.ListOf(l.Functions, describeFunction)}
		if code {
			about = append(about, "library_code", string(l.Code))
		}
		list = append(list, resp.Fields(about...))
	}
	return resp.List(list...)
}

func describeFunction(f system.Function) resp.Value {
	description := resp.Null
	flags := resp.Value{Kind: resp.Set}
	if f.Description != nil {
		description = resp.Str(string(f.Description))
	}
	for _, name := range f.Flags {
		flags.Elems = append(flags.Elems, resp.Status(name))
	}
	return resp.Fields("name", f.Name, "description", description, "flags", flags)
}

// FUNCTION DUMP
func (c *Commands) dump(*redisproto.Client, [][]byte) resp.Value {
	var codes []string
	for _, l := range c.State.Load().Libraries {
		codes = append(codes, string(l.Code))
	}
	return resp.Str(string(fsm.DumpLibraries(codes)))
}

// FUNCTION RESTORE payload [FLUSH|APPEND|REPLACE]
func (c *Commands) restore(client *redisproto.Client, args [][]byte) resp.Value {
	policy := "APPEND"
	if len(args) == 4 {
		policy = strings.ToUpper(string(args[3]))
	}
	switch {
	case c.Memory.Full():
		return resp.ErrNoMemory
	case len(args) > 4:
		return errSubcommand(args)
	case !slices.Contains([]string{"FLUSH", "APPEND", "REPLACE"}, policy):
		return resp.Err("ERR Wrong restore policy given, value should be either FLUSH, APPEND or REPLACE.")
	}

	restored, errReply := c.Parse(client.Context(), args[2])
	if errReply.IsError() {
		return errReply
	}
	merge := func(list []system.Library) ([]system.Library, resp.Value) {
		if policy == "FLUSH" {
			list = nil
		}
		others, replaced := withoutLibraries(list, restored)
		if replaced != "" && policy == "APPEND" {
			return nil, resp.Err("ERR Library " + replaced + " already exists")
		}
		return joinLibraries(others, restored)
	}
	return okUnless(c.change(client.Context(), allLibraries, merge))
}

// Parse loads the libraries in a FUNCTION DUMP payload.
func (c *Commands) Parse(ctx context.Context, payload []byte) (list []system.Library, errReply resp.Value) {
	codes, errReply := fsm.ParseLibraries(payload)
	if errReply.IsError() {
		return nil, errReply
	}
	named := map[string]bool{}
	for _, code := range codes {
		name, errReply := lua.LibraryName(code)
		switch {
		case errReply.IsError():
			return nil, errReply
		case named[name]:
			return nil, resp.Err("ERR Library '" + name + "' already exists")
		}
		l, errReply := c.Scripts.newLibrary(ctx, name, code)
		if errReply.IsError() {
			return nil, errReply
		}
		list = append(list, l)
		named[name] = true
	}
	return joinLibraries(nil, list)
}

// FUNCTION KILL
func (c *Commands) kill(client *redisproto.Client, _ [][]byte) resp.Value {
	return c.Router.Get().Do(client.Context(), fsm.Call("SCRIPT", "KILL"))[0]
}

// runningFunction is the reply to the "function" RPC: a node's longest-running function. Name is "" if no
// function is slow.
type runningFunction struct {
	Name    string   `json:"name"`
	Command []string `json:"command"`
	Ms      int64    `json:"ms"`
}

// longest returns the longest-running function on this node.
func (c *Commands) longest() (longest runningFunction) {
	var found *scripts.RunningFunction
	for _, g := range c.Groups.All() {
		if f := g.Scripts().RunningFunction(); f != nil && (found == nil || f.Began.Before(found.Began)) {
			found = f
		}
	}
	if found != nil {
		longest = runningFunction{Name: found.Name, Command: found.Command, Ms: time.Since(found.Began).Milliseconds()}
	}
	return longest
}

// FUNCTION STATS
func (c *Commands) stats(*redisproto.Client, [][]byte) resp.Value {
	answers := rpc.CallAll(c.Peers, func(ctx context.Context, node string) (runningFunction, error) {
		if c.Peers.Silent(node) {
			return runningFunction{}, rpc.ErrUnreachable
		}
		return rpc.CallJSON[runningFunction](ctx, c.Peers, node, "function", nil)
	})
	var longest runningFunction
	for _, f := range answers {
		if f.Name != "" && (longest.Name == "" || f.Ms > longest.Ms) {
			longest = f
		}
	}
	script := resp.Null
	if longest.Name != "" {
		script = resp.Fields("name", longest.Name, "command", resp.Strs(longest.Command...), "duration_ms", longest.Ms)
	}
	libraries := c.State.Load().Libraries
	functions := 0
	for _, l := range libraries {
		functions += len(l.Functions)
	}
	counts := resp.Fields("libraries_count", len(libraries), "functions_count", functions)
	return resp.Fields("running_script", script, "engines", resp.Fields("LUA", counts))
}
