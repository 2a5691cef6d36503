package scripting

import (
	"context"
	"crypto/sha1"
	"encoding/hex"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"testing"

	"phonond/cluster/config"
	"phonond/fsm"
	"phonond/fsm/oplog"
	"phonond/redisproto/command"
	"phonond/redisproto/feature"
	"phonond/redisproto/resp"
	"phonond/redisproto/respcodec"
)

// lockScriptVariants are lock scripts as they appear in client libraries and documentation.
var lockScriptVariants = []string{
	`if redis.call("get",KEYS[1]) == ARGV[1] then return redis.call("del",KEYS[1]) else return 0 end`,
	"-- release\nif redis.call('GET', KEYS[1]) == ARGV[1]\nthen\n  return redis.call('DEL', KEYS[1])\nend\nreturn 0",
	`local key = KEYS[1] local v = redis.call("get", key) if v == ARGV[1] then redis.call("del", key) return 1 end return 0`,
	`if redis.call("get", KEYS[1]) == ARGV[1] then return redis.call("pexpire", KEYS[1], ARGV[2]) else return 0 end`,
	`local v = redis.call("get", KEYS[1]) if not v then return -1 elseif v ~= ARGV[1] then return 0 end return redis.call("del", KEYS[1])`,
	`if redis.call("setnx", KEYS[1], ARGV[1]) == 0 then return 0 end if ARGV[2] ~= "" then redis.call("pexpire", KEYS[1], ARGV[2]) end return 1`,
	`local k, call = KEYS[1], redis.call if call("get", k) ~= ARGV[1] then return 0 end local left = call("pttl", k) if left < 0 then return 0 end
		call("pexpire", k, ARGV[2] + left) return 1`,
	`local k = KEYS[1] if redis.call("get", k) ~= ARGV[1] then return 0 end local left = redis.call("pttl", k) if not (left >= 0) then return 0 end
		if ARGV[3] == "0" then redis.call("pexpire", k, left + ARGV[2]) else redis.call("pexpire", k, ARGV[2]) end return 1`,
	`if redis.call("GET", KEYS[1]) == ARGV[1] then return redis.call("PEXPIRE", KEYS[1], ARGV[2]) end
		return redis.call("SET", KEYS[1], ARGV[1], "NX", "PX", ARGV[2]) and 1 or 0`,
}

// On random states, each built-in lock script must give the same reply and writes as its Lua source.
func TestBuiltinLockScriptsMatchInterpreter(t *testing.T) {
	s := New(config.Scripts{}, func() int64 { return 0 }, slog.New(slog.DiscardHandler), nil, nil)
	empty := fsm.New(fsm.Config{Group: "g", Table: fsm.DataCommands()})
	level := []oplog.Request{{Kind: oplog.FromLeader, Calls: fsm.Call(fsm.SetLevel, fmt.Sprint(feature.Highest))}}
	if _, err := empty.Apply(1, 1, &oplog.Entry{Epoch: empty.Epoch(), Term: 1, Requests: level}); err != nil {
		t.Fatal(err)
	}
	who := "somebody"
	do := func(m fsm.Fork, args ...[]byte) resp.Value {
		c := command.Call{Args: args}
		if cmd := fsm.DataCommands().Lookup(args); cmd.Signed != nil && cmd.Signed(args) {
			c.Client = &who
		}
		return m.Try(c)
	}
	words := func(words ...string) (args [][]byte) {
		for _, w := range words {
			args = append(args, []byte(w))
		}
		return args
	}
	after := func(m fsm.Fork) (state string) {
		for _, key := range []string{"a", "b"} {
			for _, look := range []string{"TYPE", "GET", "PTTL", "LOCK.INFO"} {
				state += fmt.Sprintf("%s %s: %q\n", look, key, respcodec.AppendReply(nil, do(m, words(look, key)...), 3))
			}
		}
		return state
	}
	pick := func(r *rand.Rand, most int, from ...string) (some [][]byte) {
		for range r.IntN(most + 1) {
			some = append(some, []byte(from[r.IntN(len(from))]))
		}
		return some
	}
	for i, text := range append(fsm.LockScripts(), lockScriptVariants...) {
		sum := sha1.Sum([]byte(text))
		sha := hex.EncodeToString(sum[:])
		like := s.LockScript(sha, text)
		if like == "" {
			t.Errorf("%s is not recognized as a lock script", text)
			continue
		}
		r, same := rand.New(rand.NewPCG(uint64(i), 1)), 0
		for range 1000 {
			state := empty.Fork(1000, 1_700_000_000_000)
			for _, key := range []string{"a", "b"} {
				value := []string{"me", "you", ""}[r.IntN(3)]
				switch r.IntN(6) {
				case 0:
					do(state, words("SET", key, value)...)
				case 1:
					do(state, words("SET", key, value, "PX", fmt.Sprint(1+r.IntN(3000)))...)
				case 2:
					do(state, words("SET", key, value, "NX", "PX", "2000")...)
				case 3:
					do(state, words("LOCK.ACQUIRE", key, value, "2000")...)
				case 4:
					do(state, words([]string{"RPUSH", "SADD"}[r.IntN(2)], key, value)...)
				}
			}
			keys := pick(r, 2, "a", "b")
			argv := pick(r, 4, "me", "me", "you", "", "0", "1", "5000", "-1000", "x", "1.5", "1e3", "9223372036854775807")
			now := 1000 + int64(r.IntN(2))*1500
			call := append(words("EVAL", like, fmt.Sprint(len(keys))), append(keys, argv...)...)
			later := func() fsm.Fork { return state.(fsm.Machine).Fork(now, 1_700_000_000_000) }
			native, interpreted := later(), later()
			before := after(native)
			foreseen, changes := native.(fsm.Admission).TryLockScript(command.Call{Args: call})
			if foreseen.IsError() {
				continue // this call needs the interpreter
			}
			same++
			got := do(native, call...)
			want, _ := s.Run(context.Background(), "", func(args [][]byte) resp.Value {
				return do(interpreted, args...)
			}, sha, text, keys, argv)
			left, wanted := after(native), after(interpreted)
			if string(respcodec.AppendReply(nil, got, 3)) != string(respcodec.AppendReply(nil, want, 3)) || left != wanted || !changes && left != before {
				t.Fatalf("%s\nkeys %q, args %q: reply = %+v, want %+v; state:\n%swant:\n%s", text, keys, argv, got, want, left, wanted)
			}
		}
		if same < 40 {
			t.Errorf("%s was compared only %d times, want at least 40", text, same)
		}
	}
}
