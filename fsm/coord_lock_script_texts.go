package fsm

import (
	"slices"
	"strings"

	"phonond/fsm/internal/numeric"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// LockScripts returns the Lua sources of the built-in lock scripts, one per distinct behaviour. The leader
// compares clients' scripts with them to find equivalents.
func LockScripts() []string { return slices.Clone(lockTexts) }

// maxLockScriptTTL is a TTL in ms that is valid whatever the time: 34 years.
const maxLockScriptTTL = 1 << 40

// LockScriptAccepts reports whether a call has valid arguments for the lock script with this SHA1. If the script then
// fails, it has written nothing.
func LockScriptAccepts(sha []byte, args [][]byte) bool {
	keys, argv, _ := ScriptArgs(args)
	if len(keys) == 0 || len(argv) == 0 {
		return false
	}
	ttl, ok := numeric.ParseInt(arg(argv, 2))
	validTTL := ok && 0 < ttl && ttl < maxLockScriptTTL
	return validTTL || !strings.Contains(lockScripts[string(sha)].calls, "pexpire")
}

func (m *machine) TryLockScript(c command.Call) (reply resp.Value, changes bool) {
	keys, argv, errReply := ScriptArgs(c.Args)
	if errReply.IsError() {
		return errReply, false
	}
	reply, isNoOp := lockScripts[ScriptSHA(c.Args[1])].noOp(&view{untracked: m, db: c.DB}, keys, argv)
	return reply, !isNoOp
}

// lockTexts are the Lua sources of the built-in scripts. Do not edit them: replicas identify a script by its
// SHA1. The first five are from redis-py (MIT licence), the others from redsync (BSD licence).
var lockTexts = []string{
	`
        if redis.call('setnx', KEYS[1], ARGV[1]) == 1 then
            if ARGV[2] ~= '' then
                redis.call('pexpire', KEYS[1], ARGV[2])
            end
            return 1
        end
        return 0
    `,
	`
        local token = redis.call('get', KEYS[1])
        if not token or token ~= ARGV[1] then
            return 0
        end
        redis.call('del', KEYS[1])
        return 1
    `,
	`
        local token = redis.call('get', KEYS[1])
        if not token or token ~= ARGV[1] then
            return 0
        end
        local expiration = redis.call('pttl', KEYS[1])
        if not expiration then
            expiration = 0
        end
        if expiration < 0 then
            return 0
        end
        redis.call('pexpire', KEYS[1], expiration + ARGV[2])
        return 1
    `,
	`
        local token = redis.call('get', KEYS[1])
        if not token or token ~= ARGV[1] then
            return 0
        end
        local expiration = redis.call('pttl', KEYS[1])
        if not expiration then
            expiration = 0
        end
        if expiration < 0 then
            return 0
        end

        local newttl = ARGV[2]
        if ARGV[3] == "0" then
            newttl = ARGV[2] + expiration
        end
        redis.call('pexpire', KEYS[1], newttl)
        return 1
    `,
	`
        local token = redis.call('get', KEYS[1])
        if not token or token ~= ARGV[1] then
            return 0
        end
        redis.call('pexpire', KEYS[1], ARGV[2])
        return 1
    `,
	`
	local val = redis.call("GET", KEYS[1])
	if val == ARGV[1] then
		return redis.call("DEL", KEYS[1])
	elseif val == false then
		return -1
	else
		return 0
	end
`,
	`
	if redis.call("GET", KEYS[1]) == ARGV[1] then
		return redis.call("PEXPIRE", KEYS[1], ARGV[2])
	elseif redis.call("SET", KEYS[1], ARGV[1], "PX", ARGV[2], "NX") then
		return 1
	else
		return 0
	end
`,
}
