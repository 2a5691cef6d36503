package lua

import (
	"context"
	"regexp"
	"slices"
	"strings"

	"phonond/fsm/lua/internal/lib"
	"phonond/fsm/lua/internal/vm"
	"phonond/redisproto/resp"
	"phonond/redisproto/splitargs"
)

// Library is a compiled function library. It is safe for concurrent use.
type Library struct{ program *vm.Proto }

// Function is a function as its library has registered it.
type Function struct {
	Name        string
	Description []byte   // nil if the function has no description
	Flags       []string // flag names, in the order of functionFlags
}

var functionFlags = []string{"no-writes", "allow-oom", "allow-stale", "no-cluster", "allow-cross-slot-keys"}

// maxLoadSteps limits the steps for registering a library's functions. It is low because every FCALL reloads
// the library.
const maxLoadSteps = 100_000

// The globals visible while a library loads, and while its functions run.
var (
	loadGlobals     = libraryGlobals()
	functionGlobals = sharedGlobals()
)

func libraryGlobals() *vm.Table {
	redis := redisLibrary(forLibraries)
	redis.SetMeta(globalsMeta)
	g := vm.NewShared()
	g.Define("redis", vm.TableValue(redis))
	g.Define(valkeyName, vm.TableValue(redis))
	g.SetMeta(globalsMeta)
	g.Share()
	return g
}

func sharedGlobals() *vm.Table {
	g := vm.NewShared()
	lib.Base(g)
	for name, t := range libraries {
		g.Define(name, vm.TableValue(t))
	}
	redis := vm.TableValue(withReplFlags(redisLibrary(forCalls)))
	g.Define("redis", redis)
	g.Define(valkeyName, redis)
	g.Define("_G", vm.TableValue(g))
	g.SetMeta(globalsMeta)
	g.Share()
	return g
}

var validName = regexp.MustCompile(`^[a-zA-Z0-9_]+$`)

// errLibraryName is Redis's error text for an invalid library or function name.
const errLibraryName = "Library names can only contain letters, numbers, or underscores(_) and must be at least one character long"

// LibraryName parses a library's first line, "#!lua name=...". It returns an error reply if Redis would reject
// the line.
func LibraryName(code string) (name string, errReply resp.Value) {
	if !strings.HasPrefix(code, "#!") {
		return "", resp.Err("ERR Missing library metadata")
	}
	line, _, ended := strings.Cut(code, "\n")
	parts, closed := splitargs.Split([]byte(line))
	if !ended || !closed {
		return "", resp.Err("ERR Invalid library metadata")
	}
	engine := string(parts[0][len("#!"):])
	named := false
	for _, part := range parts[1:] {
		const key = "name="
		option := string(part)
		switch {
		case len(option) < len(key) || !strings.EqualFold(option[:len(key)], key):
			return "", resp.Err(oneLine("ERR Invalid metadata value given: " + option))
		case named:
			return "", resp.Err("ERR Invalid metadata value, name argument was given multiple times")
		}
		name, named = option[len(key):], true
	}
	switch {
	case !named:
		return "", resp.Err("ERR Library name was not given")
	case !validName.MatchString(name):
		return "", resp.Err("ERR " + errLibraryName)
	case !strings.EqualFold(engine, "lua"):
		return "", resp.Err(oneLine("ERR Engine '" + engine + "' not found"))
	}
	return name, errReply
}

// CompileLibrary compiles a library whose first line [LibraryName] accepts, or finds it in the cache. Libraries share
// the cache with scripts, under their whole text.
func (e *Engine) CompileLibrary(code string) (l *Library, errReply resp.Value) {
	s := e.cached(code, len(code), func(s *script) {
		body := code[strings.IndexByte(code, '\n'):]
		if s.size = vm.CompiledSize(body) + len(code); e.tooLong(code, s.size) {
			s.errReply = resp.Err("ERR Error compiling function: the library is too long")
			return
		}
		var err error
		if s.program, err = vm.Compile(libraryName, body); err != nil {
			s.errReply = resp.Err(oneLine("ERR Error compiling function: " + err.Error()))
		}
	})
	if s.errReply.IsError() {
		return nil, s.errReply
	}
	return &Library{s.program}, errReply
}

// Functions loads a library, and returns the functions that it registers, in the order of their names.
func (e *Engine) Functions(ctx context.Context, host Host, l *Library) (list []Function, errReply resp.Value) {
	select {
	case e.loading <- struct{}{}:
		defer func() { <-e.loading }()
	case <-ctx.Done():
		return nil, resp.Err("ERR Error registering functions: " + context.Cause(ctx).Error())
	}
	r := e.begin(ctx, host, maxLoadSteps)
	err := r.protect(func() { list = r.load(l, true).functions })
	if err != nil {
		text, _ := r.describe(err)
		errReply = resp.Err(oneLine("ERR Error registering functions: " + text))
	} else if len(list) == 0 {
		errReply = resp.Err("ERR No functions registered")
	}
	e.end(r)
	slices.SortFunc(list, func(a, b Function) int { return strings.Compare(a.Name, b.Name) })
	return list, errReply
}

// Call calls a function of a library. It reloads the library first, so that no state survives between calls,
// which may run concurrently or on different nodes. completed is as for [Engine.Run].
func (e *Engine) Call(
	ctx context.Context, host Host, l *Library, name string, keys, argv [][]byte,
) (reply resp.Value, completed bool) {
	r := e.begin(ctx, host, e.limits.Steps)
	st := r.state
	err := r.protect(func() {
		f := r.load(l, false).callbacks.Get(vm.Const(name))
		own := st.Globals
		st.Globals = functionGlobals
		defer func() { st.Globals = own }()
		first := r.strings(keys)
		st.Hold(first)
		reply = r.first(st.Call(f, first, r.strings(argv)))
	})
	if err != nil {
		reply = r.failure(name, err)
	}
	e.end(r)
	return reply, !vm.Aborted(err)
}

// registration collects the functions that a library registers while it loads.
type registration struct {
	first     bool // true for FUNCTION LOAD, false when the library is reloaded for an FCALL
	functions []Function
	callbacks *vm.Table // the registered Lua functions, by name
}

// load executes a library, and returns the functions that it registers, valid until the run ends.
func (r *run) load(l *Library, first bool) *registration {
	st := r.state
	reg := &registration{first: first, callbacks: st.NewTable(0, 0)}
	st.Hold(vm.TableValue(reg.callbacks))
	own := st.Globals
	st.Globals = loadGlobals
	r.loading = reg
	defer func() {
		st.Globals = own
		r.loading = nil
	}()
	st.Execute(l.program)
	return reg
}

// registerFunction implements redis.register_function, with a name and a function, or with a table of named arguments.
func (r *run) registerFunction(args []vm.Value) []vm.Value {
	if r.loading == nil {
		r.raise("redis.register_function can only be called on FUNCTION LOAD command")
	}
	var f Function
	var callback vm.Value
	switch len(args) {
	case 1:
		f, callback = r.namedArguments(args[0])
	case 2:
		var ok bool
		f.Name, ok = args[0].ToText()
		if !ok {
			r.raise("first argument to redis.register_function must be a string")
		}
		callback = args[1]
		if !callback.IsFunction() {
			r.raise("second argument to redis.register_function must be a function")
		}
	default:
		r.raise("wrong number of arguments to redis.register_function")
	}
	same := func(other Function) bool { return strings.EqualFold(other.Name, f.Name) } // FCALL is case-insensitive
	switch {
	case !validName.MatchString(f.Name):
		r.raise(errLibraryName)
	case slices.ContainsFunc(r.loading.functions, same):
		r.raise("Function already exists in the library")
	}
	r.state.Pin(replyBytes + len(f.Name) + len(f.Description))
	r.state.SetField(r.loading.callbacks, r.state.NewString(f.Name), callback)
	r.loading.functions = append(r.loading.functions, f)
	return r.state.Return()
}

// namedArguments reads the arguments of redis.register_function from a table.
func (r *run) namedArguments(arg vm.Value) (f Function, callback vm.Value) {
	t := arg.Table()
	if t == nil {
		r.raise("calling redis.register_function with a single argument is only applicable to Lua table (representing named arguments).")
	}

	for k, v, _ := t.Next(vm.Nil); !k.IsNil(); k, v, _ = t.Next(k) {
		key, isText := k.ToText()
		if !isText {
			r.raise("named argument key given to redis.register_function is not a string")
		}
		text, isText := v.ToText()
		switch key {
		case "function_name":
			f.Name = text
			if !isText {
				r.raise("function_name argument given to redis.register_function must be a string")
			}
		case "description":
			f.Description = append([]byte{}, text...)
			if !isText {
				r.raise("description argument given to redis.register_function must be a string")
			}
		case "callback":
			callback = v
			if !v.IsFunction() {
				r.raise("callback argument given to redis.register_function must be a function")
			}
		case "flags":
			f.Flags = r.flagsIn(v.Table())
		default:
			r.raise("unknown argument given to redis.register_function")
		}
	}

	switch {
	case t.Get(vm.Const("function_name")).IsNil():
		r.raise("redis.register_function must get a function name argument")
	case callback.IsNil():
		r.raise("redis.register_function must get a callback argument")
	}
	return f, callback
}

// flagsIn returns the function flags that the Lua list t names.
func (r *run) flagsIn(t *vm.Table) (flags []string) {
	if t == nil {
		r.raise("flags argument to redis.register_function must be a table representing function flags")
	}
	given := map[string]bool{}
	for i := 1; !t.GetInt(i).IsNil(); i++ {
		r.state.Spend(1)
		name, _ := t.GetInt(i).ToText()
		if !slices.Contains(functionFlags, name) {
			r.raise("unknown flag given")
		}
		given[name] = true
	}
	return slices.DeleteFunc(slices.Clone(functionFlags), func(name string) bool { return !given[name] })
}
