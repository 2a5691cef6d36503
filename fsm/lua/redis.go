package lua

import (
	"crypto/sha1"
	"encoding/hex"
	"fmt"
	"strings"

	"phonond/fsm/lua/internal/lib"
	"phonond/fsm/lua/internal/vm"
	"phonond/redisproto/resp"
)

// The version of Redis that scripts see.
const (
	redisVersion    = "7.0.15"
	redisVersionNum = 0x0007000f
)

// valkeyName is Valkey's name for the table "redis".
const valkeyName = "server"

// Values that all interpreter states share. Scripts cannot change them.
var (
	libraries   = sharedLibraries()
	globalsMeta = sharedMeta("__index", vm.NativeValue(noGlobal))
	stringsMeta = sharedMeta("__index", vm.TableValue(libraries["string"]))
)

func sharedLibraries() map[string]*vm.Table {
	all := map[string]*vm.Table{
		"bit":      lib.Bit(),
		"cjson":    lib.CJSON(),
		"cmsgpack": lib.CMsgpack(),
		"math":     lib.Math(),
		"redis":    withReplFlags(redisLibrary(forCalls, forScripts)),
		"string":   lib.String(),
		"struct":   lib.Struct(),
		"table":    lib.Table(),
	}
	for _, t := range all {
		t.Share()
	}
	all[valkeyName] = all["redis"]
	return all
}

func sharedMeta(name string, v vm.Value) *vm.Table {
	t := vm.NewShared()
	t.Define(name, v)
	t.Share()
	return t
}

// noGlobal is called when a script reads a global variable that does not exist. It raises an error.
func noGlobal(st *vm.State, args []vm.Value) []vm.Value {
	if len(args) != 2 {
		st.Errorf("Wrong number of arguments to luaProtectedTableError")
	}
	name, ok := args[1].ToText()
	if !ok {
		st.Errorf("Second argument to luaProtectedTableError must be a string or number")
	}
	st.Errorf("Script attempted to access nonexistent global variable '%s'", cString(name))
	return nil
}

// errorHandler converts an error to the table that Redis would return.
func errorHandler(st *vm.State, args []vm.Value) []vm.Value {
	if len(args) > 0 && args[0].Table() != nil {
		return st.Return(args[0])
	}
	var v vm.Value
	if len(args) > 0 {
		v = args[0]
	}
	s, _ := st.ToString(v).ToText()
	t := st.NewTable(0, 1)
	st.SetField(t, errName, st.NewString("ERR "+s))
	return st.Return(vm.TableValue(t))
}

// functions is a set of functions of the table "redis", grouped below by who may call them.
type functions map[string]func(r *run, args []vm.Value) []vm.Value

var (
	forAll = functions{"log": (*run).log}
	// forCalls are the redis.* functions available to scripts, and to library functions during FCALL.
	forCalls = functions{
		"call":          func(r *run, args []vm.Value) []vm.Value { return r.call(args, true) },
		"pcall":         func(r *run, args []vm.Value) []vm.Value { return r.call(args, false) },
		"acl_check_cmd": (*run).aclCheckCmd,
		"error_reply":   (*run).errorReply,
		"set_repl":      (*run).setRepl,
		"setresp":       (*run).setResp,
		"sha1hex":       (*run).sha1hex,
		"status_reply":  (*run).statusReply,
	}
	forScripts = functions{
		"breakpoint":         func(r *run, _ []vm.Value) []vm.Value { return r.state.Return(vm.Bool(false)) },
		"debug":              func(r *run, _ []vm.Value) []vm.Value { return r.state.Return() },
		"replicate_commands": func(r *run, _ []vm.Value) []vm.Value { return r.state.Return(vm.Bool(true)) },
	}
	forLibraries = functions{"register_function": (*run).registerFunction}
)

// redisLibrary builds the Lua table "redis" from the given functions.
func redisLibrary(all ...functions) *vm.Table {
	t := vm.NewShared()
	for name, n := range map[string]int{
		"LOG_DEBUG": 0, "LOG_VERBOSE": 1, "LOG_NOTICE": 2, "LOG_WARNING": 3, "REDIS_VERSION_NUM": redisVersionNum,
	} {
		t.Define(name, vm.Int(n))
	}
	t.Define("REDIS_VERSION", vm.Const(redisVersion))
	for _, some := range append(all, forAll) {
		for name, f := range some {
			t.Define(name, vm.NativeValue(func(st *vm.State, args []vm.Value) []vm.Value {
				return f(st.Host.(*run), args)
			}))
		}
	}
	return t
}

// withReplFlags adds the constants for redis.set_repl.
func withReplFlags(t *vm.Table) *vm.Table {
	for name, n := range map[string]int{
		"REPL_NONE":    0,
		"REPL_AOF":     replAOF,
		"REPL_SLAVE":   replReplica,
		"REPL_REPLICA": replReplica,
		"REPL_ALL":     replAOF | replReplica,
	} {
		t.Define(name, vm.Int(n))
	}
	return t
}

const (
	replAOF     = 1
	replReplica = 2
)

// raise raises a Lua error whose value is an error table, as the redis.* functions do.
func (r *run) raise(text string) { r.state.Throw(vm.TableValue(r.errorTable(text))) }

// arguments converts the arguments of redis.call to a command, or returns an error text.
func (r *run) arguments(args []vm.Value) (command [][]byte, errText string) {
	size := 0
	for _, v := range args {
		s, _ := v.Text()
		size += len(s)
	}
	r.state.Charge(size)
	if len(args) == 0 {
		return nil, "Please specify at least one argument for this redis lib call"
	}
	command = make([][]byte, len(args))
	for i, v := range args {
		if f, ok := v.Number(); ok {
			command[i] = []byte(vm.FormatG(f, 17))
		} else if s, ok := v.Text(); ok {
			command[i] = []byte(s)
		} else {
			return nil, "Lua redis lib command arguments must be strings or integers"
		}
	}
	return command, ""
}

// commandSteps is the number of steps that each call of a command costs, in addition to its own
// work.
const commandSteps = 50

func (r *run) call(args []vm.Value, raise bool) []vm.Value {
	st := r.state
	command, errText := r.arguments(args)
	if errText != "" {
		t := r.errorTable(errText)
		if raise {
			st.Throw(vm.TableValue(t))
		}
		return st.Return(vm.TableValue(t))
	}
	st.Spend(commandSteps)
	reply := r.host.Call(command)
	st.CheckTime()
	v := r.value(reply)
	if raise && reply.Kind == resp.Error {
		st.Throw(v)
	}
	return st.Return(v)
}

func (r *run) aclCheckCmd(args []vm.Value) []vm.Value {
	command, errText := r.arguments(args)
	if errText != "" {
		r.raise(errText)
	}
	allowed, known := r.host.Allowed(command)
	if !known {
		r.raise("Invalid command passed to redis.acl_check_cmd()")
	}
	return r.state.Return(vm.Bool(allowed))
}

// oneString returns the only argument of a function that expects one string.
func oneString(args []vm.Value) (s string, ok bool) {
	if len(args) != 1 {
		return "", false
	}
	return args[0].Text()
}

func (r *run) errorReply(args []vm.Value) []vm.Value {
	s, ok := oneString(args)
	switch {
	case !ok:
		s = "wrong number or type of arguments"
	case !strings.HasPrefix(s, "-"):
		s = "-" + s
	}
	return r.state.Return(vm.TableValue(r.errorTable(s)))
}

func (r *run) statusReply(args []vm.Value) []vm.Value {
	if _, ok := oneString(args); !ok {
		return r.state.Return(vm.TableValue(r.errorTable("wrong number or type of arguments")))
	}
	return r.state.Return(r.field(okName, args[0]))
}

// log implements redis.log. It is silent while a library is reloaded for a call, since FUNCTION LOAD has logged
// those messages.
func (r *run) log(args []vm.Value) []vm.Value {
	if len(args) < 2 {
		r.raise("redis.log() requires two arguments or more.")
	}
	f, ok := args[0].ToNumber()
	if !ok {
		r.raise("First argument must be a number (log level).")
	}
	level := int32(vm.ToInt64(f))
	if level < 0 || level > 3 {
		r.raise("Invalid debug level.")
	}
	message := logMessage(args[1:])
	r.state.Spend(len(args) + len(message)/vm.ScanBytesPerStep)
	if r.loading == nil || r.loading.first {
		r.host.Log(int(level), message)
	}
	return r.state.Return()
}

// maxLogMessage is the length in bytes at which a message of redis.log is truncated.
const maxLogMessage = 4 << 10

// logMessage joins the strings and numbers among values.
func logMessage(values []vm.Value) string {
	var b strings.Builder
	omitted := 0
	add := func(s string) {
		n := min(len(s), maxLogMessage-b.Len())
		b.WriteString(s[:n])
		omitted += len(s) - n
	}
	for i, v := range values {
		if s, ok := v.ToText(); ok {
			if i > 0 {
				add(" ")
			}
			add(s)
		}
	}
	if omitted > 0 {
		fmt.Fprintf(&b, "... (%d more bytes)", omitted)
	}
	return b.String()
}

// setRepl accepts the arguments that Redis accepts, and ignores them. All effects of a script are
// always replicated, or the replicas would differ.
func (r *run) setRepl(args []vm.Value) []vm.Value {
	if len(args) != 1 {
		r.raise("redis.set_repl() requires two arguments.")
	}
	f, _ := args[0].ToNumber()
	if vm.ToInt64(f)&^(replAOF|replReplica) != 0 {
		r.raise("Invalid replication flags. Use REPL_AOF, REPL_REPLICA, REPL_ALL or REPL_NONE.")
	}
	return r.state.Return()
}

func (r *run) setResp(args []vm.Value) []vm.Value {
	if len(args) != 1 {
		r.raise("redis.setresp() requires one argument.")
	}
	f, _ := args[0].ToNumber()
	proto := int(vm.ToInt64(f))
	if proto != 2 && proto != 3 {
		r.raise("RESP version must be 2 or 3.")
	}
	r.proto = proto
	return r.state.Return()
}

func (r *run) sha1hex(args []vm.Value) []vm.Value {
	if len(args) != 1 {
		r.raise("wrong number of arguments")
	}
	s, _ := args[0].ToText()
	r.state.Spend(len(s) / vm.ScanBytesPerStep)
	sum := sha1.Sum([]byte(s))
	return r.state.Return(r.state.NewString(hex.EncodeToString(sum[:])))
}
