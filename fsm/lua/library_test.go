package lua

import (
	"bufio"
	"context"
	"slices"
	"strings"
	"testing"

	"phonond/redisproto/resp"
	"phonond/redisproto/respcodec"
	"phonond/scripts/harness/respclient"
)

// listed returns functions as FUNCTION LIST shows them.
func listed(functions []Function) resp.Value {
	var list []resp.Value
	for _, f := range functions {
		description := resp.Null
		if f.Description != nil {
			description = resp.Str(string(f.Description))
		}
		var flags []resp.Value
		for _, name := range f.Flags {
			flags = append(flags, resp.Status(name))
		}
		list = append(list, resp.List(
			resp.Str("name"), resp.Str(f.Name),
			resp.Str("description"), description,
			resp.Str("flags"), resp.List(flags...),
		))
	}
	return resp.List(list...)
}

// load does what FUNCTION LOAD does with a library. It returns the list of its functions, or an error reply.
func load(e *Engine, host Host, code string) (l *Library, reply resp.Value) {
	if _, errReply := LibraryName(code); errReply.IsError() {
		return nil, errReply
	}
	l, errReply := e.CompileLibrary(code)
	if errReply.IsError() {
		return nil, errReply
	}
	functions, errReply := e.Functions(context.Background(), host, l)
	if errReply.IsError() {
		return nil, errReply
	}
	return l, listed(functions)
}

// loadOnRedis is like load, but on a real redis-server.
func loadOnRedis(server realRedis, code string) resp.Value {
	server.do("FUNCTION", "FLUSH")
	if v := server.do("FUNCTION", "LOAD", code); v.IsError() {
		return v
	}
	functions := server.do("FUNCTION", "LIST").Elems[0].Elems[5]
	slices.SortFunc(functions.Elems, func(a, b resp.Value) int { return strings.Compare(a.Elems[1].Str, b.Elems[1].Str) })
	return functions
}

// wire round-trips a reply through RESP2, and returns it in RESP3 so that all types are visible.
func wire(t *testing.T, v resp.Value) string {
	t.Helper()
	got, err := respclient.Read(bufio.NewReader(strings.NewReader(string(respcodec.AppendReply(nil, v, 2)))))
	if err != nil {
		t.Fatal(err)
	}
	return string(respcodec.AppendReply(nil, got, 3))
}

// TestFunctionLoadMatchesRedis loads libraries here and on a real server, and compares the functions or the errors.
func TestFunctionLoadMatchesRedis(t *testing.T) {
	server, host := redisAndHost(t, "2")
	e := New(Limits{})
	codes := []string{
		"", "x", "#!lua", "#!", "#!\n", "#!lua\n", "#!lua name=\n", "#!lua name=a", "#!lua name=a-b\nreturn 1",
		"#!foo name=a\nreturn 1", "#! lua name=a\nreturn 1",
		"#!foo name=a-b\n", "#!foo\n", "#!lua name=a x=b\n", "#!lua name=a NAME=b\n", "#!lua name=a flags=no-writes\n", "#!lua foo\n",
		"#!LUA name=a\r\nredis.register_function('f', function() end)",
		"#!lua name='a'\nredis.register_function('f', function() end)",
		"#!lua \"name=\\x61\"\nredis.register_function('f', function() end)",
		"#!lua name='a\nreturn 1", "#!lua name='a'b\nreturn 1", "#!'lua' name=a\nredis.register_function('f', function() end)",
		"#!lua\tname=a\nredis.register_function('f', function() end)",
	}
	f := "function_name='f', callback=function() end"
	for _, body := range []string{
		"", "return 1", "syntax error", "x = 1", "return x", "function f() end", "return _G", "return KEYS",
		"error('x')", "return math", "pcall(1)",
		"redis.call('get', 'a')", "redis.x = 1", "return redis.x", "return redis.REPL_ALL", "return redis.sha1hex",
		"return redis.REDIS_VERSION .. redis.LOG_DEBUG",
		"redis.log()", "redis.log(9, 'x')", "local a = 'x' + 1", "local a; a.b = 1",
		"local a = ('x'):upper() .. #{1}\nredis.register_function(a, function() end)",
		"redis.register_function()", "redis.register_function(1)", "redis.register_function(nil)",
		"redis.register_function('f')", "redis.register_function('f', 1)",
		"redis.register_function(1, function() end)",
		"redis.register_function({}, function() end)",
		"redis.register_function('f', function() end, 1)",
		"redis.register_function('f-a', function() end)",
		"redis.register_function('', function() end)",
		"redis.register_function('f\\0', function() end)",
		"redis.register_function('f', function() end) redis.register_function('f', function() end)",
		"redis.register_function('f', redis.log)",
		"redis.register_function('b', function() end) redis.register_function('a', function() end) redis.register_function('c', function() end)",
		"redis.register_function{}", "redis.register_function{function_name='f'}", "redis.register_function{callback=function() end}",
		"redis.register_function{function_name='f', callback=1}", "redis.register_function{function_name=1, callback=function() end}",
		"redis.register_function{function_name={}, callback=function() end}",
		"redis.register_function{" + f + ", x=1}",
		"redis.register_function{" + f + ", [1]=1}",
		"redis.register_function{" + f + ", [{}]=1}",
		"redis.register_function{" + f + ", flags=1}",
		"redis.register_function{" + f + ", flags={}}",
		"redis.register_function{" + f + ", flags={'x'}}",
		"redis.register_function{" + f + ", flags={1}}",
		"redis.register_function{" + f + ", flags={a='x'}}",
		"redis.register_function{" + f + ", flags={'no-cluster', 'no-writes', 'no-writes', nil, 'x'}}",
		"redis.register_function{" + f + ", flags={'allow-cross-slot-keys', 'allow-stale', 'no-writes', 'allow-oom', 'no-cluster'}}",
		"redis.register_function{" + f + ", description=1}",
		"redis.register_function{" + f + ", description=''}",
		"redis.register_function{" + f + ", description={}}",
		"redis.register_function{" + f + ", description='a\\0b\\255'}",
	} {
		codes = append(codes, "#!lua name=lib\n"+body)
	}
	for _, code := range codes {
		want := wire(t, loadOnRedis(server, code))
		if _, v := load(e, host, code); wire(t, v) != want {
			t.Errorf("%s\n  here:  %q\n  Redis: %q", code, wire(t, v), want)
		}
	}
}

// TestFunctionCallsMatchRedis calls functions here and on a real server. Each is called twice, to check that
// the first call leaves no state behind.
func TestFunctionCallsMatchRedis(t *testing.T) {
	server, host := redisAndHost(t, "2")
	e := New(Limits{})
	for _, test := range []struct{ before, body string }{
		{"", ""}, {"", "return keys"}, {"", "return args"}, {"", "return {keys[2], #keys, #args, ...}"},
		{"", "return 1, 2"}, {"", "return {1.9, true, false}"},
		{"", "return x"}, {"", "x = 1"}, {"", "return KEYS"}, {"", "return ARGV"}, {"", "return redis.nosuch"},
		{"", "return __redis__err__handler"},
		{"", "return redis.register_function('g', function() end)"},
		{"", "redis.x = 1"},
		{"", "return {type(redis.debug), type(redis.breakpoint), type(redis.set_repl)}"},
		{"", "return error('x')"}, {"", "error('x')"}, {"", "error()"}, {"", "error({err='My x'})"},
		{"", "error(redis.error_reply('MY x'))"}, {"", "return {err='x'}"},
		{"", "return redis.call()"},
		{"", "return redis.call('get', {})"},
		{"", "return redis.call('lpush', redis.call('set', 'k', 'v') and 'k', 1)"},
		{"", "redis.call('set', keys[1], args[1]) return redis.call('get', keys[1])"},
		{"", "redis.setresp(5)"},
		{"", "redis.setresp(3) return {map={a=1}}"},
		{"", "local t = {} for k in pairs(_G) do t[#t+1] = k end table.sort(t) return #t > 20 and t[1]"}, {"", "return _G._G == _G"},
		{"", "return loadstring('return redis.sha1hex(\"\")')()"},
		{"", "return select(2, pcall(function() error('x') end))"},
		{"", "return tostring(getmetatable('').__index == string)"},
		{"local redis = redis", "return redis.call('get', 'a')"},
		{"local redis = redis", "return redis.sha1hex('a')"},
		{"local log = redis.log", "return log(2, 'x')"},
		{"local log = redis.log", "return log()"}, {"local reg = redis.register_function", "reg('g', function() end)"},
		{"local function double(n)\n return n * 2 end", "return double(args[1])"}, {"local a = ('x'):rep(3)", "return a"},
		{"local function deep()\n error('x') end", "deep()"}, {"local function deep()\n return nosuch end", "return (deep())"},
		{"redis.register_function('g', function() return 5 end)", "return g"},
	} {
		code := "#!lua name=lib\n" + test.before + "\nredis.register_function('f', function(keys, args, ...)\n" + test.body + " end)"
		if v := loadOnRedis(server, code); v.IsError() {
			t.Fatal(code, v)
		}
		l, v := load(e, host, code)
		if v.IsError() {
			t.Fatal(code, v)
		}
		for range 2 {
			want := string(respcodec.AppendReply(nil, server.do("FCALL", "f", "2", "k1", "k2", "10", "\x00\xff"), 3))
			reply, _ := e.Call(
				context.Background(), host, l, "f", [][]byte{[]byte("k1"), []byte("k2")},
				[][]byte{[]byte("10"), []byte("\x00\xff")},
			)
			if got := wire(t, reply); got != want {
				t.Errorf("%s\n  here:  %q\n  Redis: %q", code, got, want)
			}
		}
	}
}

// A library's variables are reset for each call, and a script that reuses the interpreter state gets its own
// globals.
func TestFunctionCallsShareNoState(t *testing.T) {
	e, host := New(Limits{}), realRedis{}
	l, v := load(e, host, "#!lua name=lib\nlocal n = 0\nredis.register_function('f', function() n = n + 1; return n end)")
	if v.IsError() {
		t.Fatal(v)
	}
	for range 3 {
		if v, _ := e.Call(context.Background(), host, l, "f", nil, nil); v.Int != 1 {
			t.Errorf("FCALL = %v, want 1: state leaked from an earlier call", v)
		}
		if v := runScript(e, host, "return KEYS[2] .. type(redis.debug)"); v.Str != "k2function" {
			t.Errorf("script run after FCALL = %v, want k2function", v)
		}
	}
}

// The limits of scripts also apply to a library, both when it is loaded and when it is called.
func TestRunawayLuaFunctionsHitLimits(t *testing.T) {
	e, host := New(Limits{Steps: 200_000, Memory: 1 << 20}), realRedis{}
	for _, body := range []string{
		"while true do end",
		"local s = ('x'):rep(1000000) s = s .. s",
		"local i = 0 while true do i = i + 1 local s = ('x'):rep(100000) .. i redis.register_function('f' .. i, function() return s end) end",
		"local i = 0 while true do i = i + 1 redis.register_function{function_name='f' .. i, callback=redis.log, description=('x'):rep(100000)} end",
	} {
		if _, v := load(e, host, "#!lua name=lib\n"+body); !strings.HasPrefix(v.Str, "ERR Error registering functions: ERR script ") {
			t.Errorf("loading library %s replied %v, want a limit error", body, v)
		}
	}
	for _, body := range []string{"while true do end", "local t = {} while true do t[#t + 1] = ('x'):rep(100000) .. #t end"} {
		l, v := load(e, host, "#!lua name=lib\nredis.register_function('f', function() "+body+" end)")
		if v.IsError() {
			t.Fatal(v)
		}
		if v, _ := e.Call(context.Background(), host, l, "f", nil, nil); !strings.HasPrefix(v.Str, "ERR script ") {
			t.Errorf("function with body %s replied %v, want a limit error", body, v)
		}
	}
}
