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

// Limits are the limits of a single script, except Shared. Zero fields get their defaults.
type Limits struct {
	Steps  int64         // syntax tree nodes evaluated; default 50 million, which take a second or two
	Memory int           // maximum live memory in bytes; default 64 MiB
	Time   time.Duration // real time, including the commands that the script calls; default 8 s
	Source int           // bytes of a script's text; default 1 MiB
	// Shared returns the memory for all scripts, in bytes. A third is for those that are kept compiled, and the rest for
	// those that run. One script may always run. Default 1 GiB.
	Shared func() int64
}

// DefaultLimits are too high to affect a reasonable script, and low enough that no script can harm
// the server.
var DefaultLimits = Limits{
	Steps:  50_000_000,
	Memory: 64 << 20,
	Time:   8 * time.Second, // below the nodes' default reply timeout, so that the client sees the script's error
	Source: 1 << 20,
	Shared: func() int64 { return 1 << 30 },
}

func (l Limits) withDefaults() Limits {
	if l.Shared == nil {
		l.Shared = DefaultLimits.Shared
	}
	return Limits{
		Steps:  cmp.Or(max(l.Steps, 0), DefaultLimits.Steps),
		Memory: cmp.Or(max(l.Memory, 0), DefaultLimits.Memory),
		Time:   cmp.Or(max(l.Time, 0), DefaultLimits.Time),
		Source: cmp.Or(max(l.Source, 0), DefaultLimits.Source),
		Shared: l.Shared,
	}
}

// Engine runs scripts, caching compiled scripts and interpreter states. It is safe for concurrent use.
type Engine struct {
	limits    Limits
	runs      sync.Pool // idle *run values, for reuse
	scripts   cache
	gate      gate
	compiling sync.Mutex    // held while a long text is compiled
	loading   chan struct{} // has an element while Functions runs, which any number of clients may ask for

	mu   sync.Mutex
	rand lib.Rand48 // state of math.random, carried over from script to script
}

// New returns an engine with these limits.
func New(limits Limits) *Engine {
	e := &Engine{limits: limits.withDefaults(), loading: make(chan struct{}, 1)}
	e.runs.New = func() any { return newRun(&e.gate) }
	e.scripts.limit = func() int { return int(e.limits.Shared() / 3) }
	e.gate.capacity = func() int { return max(int(e.limits.Shared()*2/3)/e.limits.Memory, 1) }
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
	gate     *gate
	entered  bool // the script is inside the gate
}

func (r *run) Settings() *lib.Settings { return &r.settings }

func newRun(shared *gate) *run {
	r := &run{state: vm.NewState(), gate: shared}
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
	err := r.protect(func() {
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
	r.state.Begin(ctx, vm.Limits{Steps: steps, Memory: e.limits.Memory, Time: e.limits.Time, Gate: r, Small: smallScript})
	return r
}

// protect is like [vm.State.Protect]. It leaves the gate even if the host panics.
func (r *run) protect(f func()) error {
	defer r.leaveGate()
	return r.state.Protect(f)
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
