package fsm

import (
	"math"
	"strconv"

	"phonond/fsm/internal/expiry"
	"phonond/fsm/internal/numeric"
	"phonond/redisproto/resp"
)

// lockScript is a built-in script: a Go implementation of a popular Lua lock script, identified by the SHA1 of
// the Lua source. It returns the same replies and errors. Unlike the Lua script in Redis, it changes nothing if
// it fails.
type lockScript struct {
	sha  string
	name string
	f    func(s *scriptRun) resp.Value
	// calls lists the commands that the Lua script may execute. The user's ACL must allow all of them.
	calls string
}

// lockScripts maps the SHA1 of each known Lua lock script to its Go implementation. If a client's script is
// equivalent to one of them, the leader logs the built-in script instead: see [LockScripts].
var lockScripts = scriptsBySHA(
	lockScript{
		sha:   "5688a2541c9edd77746bcd2385e65ff3639a664f",
		name:  "redis-py 2.10 LuaLock acquire",
		f:     (*scriptRun).acquire,
		calls: "setnx pexpire",
	},
	lockScript{
		sha:   "c3f8721cbb97f72bc19e972846bd7aaf91901658",
		name:  "redis-py release",
		f:     (*scriptRun).release,
		calls: "get del",
	},
	lockScript{
		sha:   "4a484ac024e9b025224cd9f8e1d59dbf3c15d00d",
		name:  "redis-py 2.10 to 3.3 extend",
		f:     (*scriptRun).extend,
		calls: "get pttl pexpire",
	},
	lockScript{
		sha:   "a4e8783852e6b949f9ef3a97212805108459a890",
		name:  "redis-py 3.4 extend",
		f:     (*scriptRun).extendOrReplace,
		calls: "get pttl pexpire",
	},
	lockScript{
		sha:   "1cac51482acf5858da00f6d685d68f886cd6b6b2",
		name:  "redis-py reacquire",
		f:     touch(6),
		calls: "get pttl pexpire",
	},
	lockScript{
		sha:   "e950836ed1e694540c503ef9972b8de518044d3b",
		name:  "redsync 4.12 delete",
		f:     (*scriptRun).deleteOrAbsent,
		calls: "get del",
	},
	lockScript{
		sha:   "00583931c4e4d483f6233879c133c71ed5393f9d",
		name:  "redsync delete",
		f:     (*scriptRun).release,
		calls: "get del",
	},
	lockScript{
		sha:   "d75bb8b5bd13532ddedd17762e772346e39b321e",
		name:  "redsync touch",
		f:     touch(3),
		calls: "get pexpire",
	},
	lockScript{
		sha:   "53692746b44cae854b8dfa32b177218bbe40baee",
		name:  "redsync 3 touch",
		f:     touch(3),
		calls: "get pexpire",
	},
	lockScript{
		sha:   "b6b55c439e02c6f52ffb8be7ec8c0d0ac816ea79",
		name:  "redsync 4.12 touch with SET NX",
		f:     (*scriptRun).touchOrSet,
		calls: "get set pexpire",
	},
)

func scriptsBySHA(list ...lockScript) map[string]*lockScript {
	m := make(map[string]*lockScript, len(list))
	for i := range list {
		m[list[i].sha] = &list[i]
	}
	return m
}

func (s *lockScript) run(t *txn, keys, argv [][]byte) resp.Value {
	t.lockScript = scriptRun{view: &t.view, tx: t, script: s, keys: keys, argv: argv}
	return s.f(&t.lockScript)
}

// noOp dry-runs the script, and returns its reply. ok is true if it would change nothing, so that the call
// needs no log entry.
func (s *lockScript) noOp(v *view, keys, argv [][]byte) (reply resp.Value, ok bool) {
	r := &scriptRun{view: v, script: s, keys: keys, argv: argv}
	reply = s.f(r)
	return reply, !r.changes || reply.IsError()
}

// scriptRun is one execution of a script. The numbers passed to fail, pexpire, plus and touch are line numbers in the
// Lua source, which Redis cites in its errors.
type scriptRun struct {
	*view
	tx         *txn // transaction that the script writes to; nil for a dry run
	script     *lockScript
	keys, argv [][]byte
	changes    bool // the script has written, or in a dry run would write
	grows      bool // the script has created a key, or in a dry run would create one
}

// arg returns list[i] as Lua indexes KEYS and ARGV, starting at 1, or nil if the list is shorter.
func arg(list [][]byte, i int) []byte {
	if i > len(list) {
		return nil
	}
	return list[i-1]
}

// fail returns the error that Redis gives when redis.call fails at the given line of the Lua script.
func (s *scriptRun) fail(errReply resp.Value, line int) resp.Value {
	return resp.Err(errReply.Str + " script: " + s.script.sha + ", on @user_script:" + strconv.Itoa(line) + ".")
}

// errScriptArgs is the error of redis.call if an argument is nil.
var errScriptArgs = resp.Err("ERR Lua redis lib command arguments must be strings or integers")

// get emulates redis.call("get", KEYS[1]). Its errors cite line 2, where all the emulated Lua scripts make that
// call. held reports whether the key exists, and own whether its value is ARGV[1].
func (s *scriptRun) get() (held, own bool, errReply resp.Value) {
	key := arg(s.keys, 1)
	if key == nil {
		return false, false, s.fail(errScriptArgs, 2)
	}
	value, held, ok := getString(s.view, key)
	if !ok {
		return false, false, s.fail(resp.ErrWrongType, 2)
	}
	token := arg(s.argv, 1)
	return held, held && token != nil && value == string(token), errReply
}

// del emulates the Lua call redis.call("del", KEYS[1]) for a key that exists.
func (s *scriptRun) del() resp.Value {
	s.changes = true
	if s.tx != nil {
		s.tx.delete(s.keys[0])
	}
	return resp.Int(1)
}

// pexpire emulates the Lua call redis.call("pexpire", KEYS[1], ttl) for a key that exists.
func (s *scriptRun) pexpire(ttl []byte, line int) resp.Value {
	if ttl == nil {
		return s.fail(errScriptArgs, line)
	}
	ms, ok := numeric.ParseInt(ttl)
	switch {
	case !ok:
		return s.fail(resp.ErrNotInteger, line)
	case ms > math.MaxInt64-max(s.now(), s.wallNow()):
		return s.fail(resp.ErrInvalidExpire("pexpire"), line)
	}
	s.changes = true
	if s.tx != nil {
		if ms <= 0 {
			s.tx.delete(s.keys[0])
		} else {
			s.tx.setExpiry(s.keys[0], expiry.At(s.now()+ms))
		}
	}
	return resp.Int(1)
}

// acquire stores the token ARGV[1] under KEYS[1] unless that exists. ARGV[2] is the TTL in ms, or empty for none.
func (s *scriptRun) acquire() resp.Value {
	key, token := arg(s.keys, 1), arg(s.argv, 1)
	if key == nil || token == nil {
		return s.fail(errScriptArgs, 2)
	}
	if s.find(key) != nil {
		return resp.Int(0)
	}
	s.changes = true
	s.grows = true
	if s.tx != nil {
		s.tx.setPlainLock(key, string(token), 0)
	}
	// The Lua script tests ARGV[2] ~= '', which also holds for a missing argument. PEXPIRE then fails.
	if ttl := arg(s.argv, 2); ttl == nil || len(ttl) > 0 {
		return s.pexpire(ttl, 4)
	}
	return resp.Int(1)
}

// release deletes KEYS[1] if it holds the token ARGV[1].
func (s *scriptRun) release() resp.Value {
	_, own, errReply := s.get()
	if errReply.IsError() || !own {
		return orZero(errReply)
	}
	return s.del()
}

// orZero returns errReply if it is an error, and the reply 0 otherwise.
func orZero(errReply resp.Value) resp.Value {
	if errReply.IsError() {
		return errReply
	}
	return resp.Int(0)
}

// extend adds ARGV[2] ms to the TTL of KEYS[1], if it has one and holds the token ARGV[1].
func (s *scriptRun) extend() resp.Value {
	left, ok, errReply := s.left()
	if errReply.IsError() || !ok {
		return orZero(errReply)
	}
	ttl, errReply := s.plus(left, 13)
	if errReply.IsError() {
		return errReply
	}
	return s.pexpire(ttl, 13)
}

// extendOrReplace is like extend if ARGV[3] is "0". Otherwise ARGV[2] replaces the TTL.
func (s *scriptRun) extendOrReplace() resp.Value {
	left, ok, errReply := s.left()
	if errReply.IsError() || !ok {
		return orZero(errReply)
	}
	ttl := arg(s.argv, 2)
	if string(arg(s.argv, 3)) == "0" {
		ttl, errReply = s.plus(left, 16)
		if errReply.IsError() {
			return errReply
		}
	}
	return s.pexpire(ttl, 18)
}

// left returns the lock's remaining TTL in ms, which is 0 in its last millisecond. ok is false if the caller
// does not own the lock, or if it has no TTL.
func (s *scriptRun) left() (ms int64, ok bool, errReply resp.Value) {
	_, own, errReply := s.get()
	if errReply.IsError() || !own {
		return 0, false, errReply
	}
	e := s.find(s.keys[0])
	return s.deadline(e) - s.now(), e.expiry() != 0, errReply
}

// plus adds ARGV[2] to n as Lua does, and returns the sum as an argument for redis.call.
func (s *scriptRun) plus(n int64, line int) (sum []byte, errReply resp.Value) {
	add := arg(s.argv, 2)
	what := "string"
	if add == nil {
		what = "nil"
	} else if f, ok := numeric.ParseLuaNumber(add); ok {
		return []byte(numeric.FormatNumber(float64(n) + f)), errReply
	}
	return nil, s.fail(resp.Err("ERR user_script:"+strconv.Itoa(line)+
		": attempt to perform arithmetic on field '?' (a "+what+" value)"), line)
}

// deleteOrAbsent is like release, but replies -1 if the key does not exist.
func (s *scriptRun) deleteOrAbsent() resp.Value {
	held, own, errReply := s.get()
	switch {
	case errReply.IsError():
		return errReply
	case own:
		return s.del()
	case !held:
		return resp.Int(-1)
	}
	return resp.Int(0)
}

// touch returns a built-in script that resets the TTL of the caller's lock. Its errors cite the given line,
// where the Lua script calls PEXPIRE.
func touch(line int) func(*scriptRun) resp.Value {
	return func(s *scriptRun) resp.Value {
		_, own, errReply := s.get()
		if errReply.IsError() || !own {
			return orZero(errReply)
		}
		return s.pexpire(arg(s.argv, 2), line)
	}
}

// touchOrSet resets the TTL of the caller's lock to ARGV[2] ms, or acquires the lock if it is free.
func (s *scriptRun) touchOrSet() resp.Value {
	held, own, errReply := s.get()
	switch {
	case errReply.IsError():
		return errReply
	case own:
		return s.pexpire(arg(s.argv, 2), 3)
	}
	token, ttl := arg(s.argv, 1), arg(s.argv, 2)
	if token == nil || ttl == nil {
		return s.fail(errScriptArgs, 4)
	}
	at, errReply := s.parseTTL("set", ttl, 1)
	switch {
	case errReply.IsError():
		return s.fail(errReply, 4)
	case held:
		return resp.Int(0)
	}
	s.changes = true
	s.grows = true
	if s.tx != nil {
		s.tx.setPlainLock(s.keys[0], string(token), at)
		s.tx.notify(EventGeneric, "expire", s.keys[0])
	}
	return resp.Int(1)
}
