package scripts

import (
	"context"

	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// Host is what scripts need from their node.
type Host struct {
	// Engine is nil in a group without script commands.
	Engine Engine
	// WrongGroup checks a call made by a script. If another group owns one of its keys, WrongGroup returns an
	// explanation for the client, and otherwise "". If it is nil, this group owns every key.
	WrongGroup func(c *command.Call) string
	// Stamp, if not nil, marks a call that spans the key space, such as KEYS, with the latest migration in this node's
	// routing table. If the group knows of a later migration, WrongGroup has judged the call by an outdated table, and
	// the group rejects it.
	Stamp func(c command.Call) command.Call
	// Subscribers, if not nil, returns how many clients would receive a message, which is the reply to a
	// script's PUBLISH. It must not block.
	Subscribers func(Message) int
	// CheckACL returns an error reply if user may not run a command from a script. If it is nil, everything is
	// allowed.
	CheckACL func(user string, args [][]byte) resp.Value
	// CheckLengths, if not nil, returns an error reply if a key or name is longer than a client may send it.
	CheckLengths func(spec *command.Spec, args [][]byte) resp.Value
	// Audit, if not nil, is called for each administrative or destructive command that a script ran, and for
	// each command that it was denied. The call identifies the script's client; its Spec may be nil.
	Audit func(call command.Call, reply resp.Value, denied bool)
	// CheckFeatureLevel returns an error reply if the cluster has not reached the feature level that a script's
	// command needs. If it is nil, all levels are supported.
	CheckFeatureLevel func(level int) resp.Value
}

// CallFunc executes one command of a script, as redis.call does.
type CallFunc = func(args [][]byte) resp.Value

// Engine compiles and runs scripts. It is safe for concurrent use.
type Engine interface {
	// Compile returns an error reply for a script with a syntax error, else an empty value.
	Compile(sha, text string) resp.Value
	// Flags returns the flags that a script declares in its first line.
	Flags(text string) Flags
	// LockScript returns the well-known script in [fsm.LockScripts] that is equivalent to text, or "". Results
	// are cached, so only the first call for a script is slow.
	LockScript(sha, text string) string
	// Run runs a script, invoking call for each of its commands. user is the ACL user, or "" for an
	// unrestricted one. If ctx is cancelled, Run returns an error reply with the cause, unless the script ends first.
	//
	// complete is false if cancellation or a limit aborted the script. Its changes are then rolled back.
	Run(
		ctx context.Context,
		user string,
		call CallFunc,
		sha, text string,
		keys, argv [][]byte,
	) (reply resp.Value, complete bool)
	// Function looks up an FCALL function by name. ok is false if this node does not have it.
	Function(name string) (f Function, ok bool)
	// Refresh calls done once this node has all functions loaded before the call, or has failed to fetch them.
	// It does not block.
	Refresh(done func())
}

// Flags are the flags that a script declares in its first line.
type Flags struct {
	Declared bool // the script has a shebang line
	NoWrites bool // the script changes nothing
	AllowOOM bool // the script may run, and write, when memory is full
}

// Message is a message that a script publishes.
type Message struct {
	Shard            bool
	Channel, Payload string
}

// Function is a function that FCALL may call.
type Function struct {
	Name  string // as registered by its library
	Flags Flags
	// Run calls the function. Its parameters and results are those of [Engine.Run].
	Run func(ctx context.Context, user string, call CallFunc, keys, argv [][]byte) (reply resp.Value, complete bool)
}
