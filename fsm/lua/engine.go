// Package lua runs EVAL scripts and FCALL functions like Redis 7.0, with limits on steps, memory and time. Only
// a group's leader runs them, and a script reaches the state machine only through a [Host]. Package vm
// implements the language, and package lib the libraries that do not depend on Redis.
package lua

import (
	"cmp"
	"context"
	"sync"
	"time"

	"phonond/fsm/lua/internal/lib"
	"phonond/fsm/lua/internal/vm"
	"phonond/redisproto/resp"
)

// Host is the server as a script sees it.
type Host interface {
	// Call executes a command for redis.call and redis.pcall, and returns its reply. args[0] is the
	// name of the command. Errors have the texts that Redis uses for commands in scripts.
	Call(args [][]byte) resp.Value
	// Allowed implements redis.acl_check_cmd. It reports whether the script's user may execute the
	// command, and whether the command exists.
	Allowed(args [][]byte) (allowed, known bool)
	// Log implements redis.log, with a level from 0 (debug) to 3 (warning).
	Log(level int, message string)
}

// Limits are the limits of a single script, except Cached. Zero fields get their defaults.
type Limits struct {
	Steps  int64         // syntax tree nodes evaluated; default 50 million, which take a second or two
	Memory int           // maximum live memory in bytes; default 64 MiB
	Time   time.Duration // real time, including the commands that the script calls; default 8 s
	Source int           // bytes of a script's text; default 1 MiB
	Cached int           // total bytes of the texts of scripts that are kept compiled; default 8 MiB
}

// DefaultLimits are too high to affect a reasonable script, and low enough that no script can harm
// the server.
var DefaultLimits = Limits{
	Steps:  50_000_000,
	Memory: 64 << 20,
	Time:   8 * time.Second, // below the nodes' default reply timeout, so that the client sees the script's error
	Source: 1 << 20,
	Cached: 8 << 20,
}

func (l Limits) withDefaults() Limits {
	return Limits{
		Steps:  cmp.Or(max(l.Steps, 0), DefaultLimits.Steps),
		Memory: cmp.Or(max(l.Memory, 0), DefaultLimits.Memory),
		Time:   cmp.Or(max(l.Time, 0), DefaultLimits.Time),
		Source: cmp.Or(max(l.Source, 0), DefaultLimits.Source),
		Cached: cmp.Or(max(l.Cached, 0), DefaultLimits.Cached),
	}
}

// Engine runs scripts, caching compiled scripts and interpreter states. It is safe for concurrent use.
type Engine struct {
	limits  Limits
	runs    sync.Pool // idle *run values, for reuse
	scripts cache

	mu   sync.Mutex
	rand lib.Rand48 // state of math.random, carried over from script to script
}

// New returns an engine with these limits.
func New(limits Limits) *Engine {
	e := &Engine{limits: limits.withDefaults()}
	e.runs.New = func() any { return newRun() }
	e.scripts.limit = e.limits.Cached
	e.rand = lib.Rand48Start
	return e
}

// run is an interpreter state with the data of the script that runs in it.
type run struct {
	state    *vm.State
	settings lib.Settings
	host     Host
	proto    int           // RESP version in which redis.call returns replies (redis.setresp)
	loading  *registration // collects a library's functions while it loads; otherwise nil
}

func (r *run) Settings() *lib.Settings { return &r.settings }

func newRun() *run {
	r := &run{state: vm.NewState()}
	g := r.state.Globals
	lib.Base(g)
	for name, t := range libraries {
		g.Define(name, vm.TableValue(t))
	}
	g.Define("__redis__err__handler", vm.NativeValue(errorHandler))
	g.Define("_G", vm.TableValue(g))
	g.SetMeta(globalsMeta)
	g.Lock()
	r.state.Strings = stringsMeta
	return r
}

var (
	keysName = vm.Const("KEYS")
	argvName = vm.Const("ARGV")
)

// Run runs a script; sha is the SHA1 of text, and the key of the compilation cache. Cancelling ctx aborts the
// script with the context's cause, which the script cannot catch. Panics of the host propagate.
//
// completed is false if ctx or one of the [Limits] aborted the script. The host must then roll back its
// effects.
func (e *Engine) Run(
	ctx context.Context, host Host, sha, text string, keys, argv [][]byte,
) (reply resp.Value, completed bool) {
	s := e.script(sha, text)
	if s.errReply.IsError() {
		return s.errReply, true
	}
	r := e.begin(ctx, host, e.limits.Steps)
	st := r.state
	err := st.Protect(func() {
		st.SetField(st.Globals, keysName, r.strings(keys))
		st.SetField(st.Globals, argvName, r.strings(argv))
		reply = r.first(st.Execute(s.program))
	})
	if err != nil {
		reply = r.failure(sha, err)
	}
	st.SetField(st.Globals, keysName, vm.Nil)
	st.SetField(st.Globals, argvName, vm.Nil)
	e.end(r)
	return reply, !vm.Aborted(err)
}

// begin prepares an interpreter state for one run. After the run, the caller has to pass it to end.
func (e *Engine) begin(ctx context.Context, host Host, steps int64) *run {
	r := e.runs.Get().(*run)
	r.host = host
	r.proto = 2
	r.settings.Reset()
	e.mu.Lock()
	r.settings.Rand = e.rand
	e.mu.Unlock()
	r.state.Host = r
	r.state.Begin(ctx, vm.Limits{Steps: steps, Memory: e.limits.Memory, Time: e.limits.Time})
	return r
}

// end returns an interpreter state to the pool.
func (e *Engine) end(r *run) {
	e.mu.Lock()
	e.rand = r.settings.Rand
	e.mu.Unlock()
	r.state.Reset()
	r.host = nil
	e.runs.Put(r)
}

// first converts the first return value of a script or function to a reply.
func (r *run) first(results []vm.Value) resp.Value {
	if len(results) == 0 {
		return r.reply(vm.Nil, 0)
	}
	return r.reply(results[0], 0)
}

func (r *run) strings(args [][]byte) vm.Value {
	t := r.state.NewTable(len(args), 0)
	for i, a := range args {
		r.state.SetInt(t, i+1, r.state.NewString(string(a)))
	}
	return vm.TableValue(t)
}
