// Package scripting connects the Lua engine to a node. Groups call it to run scripts and functions, and the
// Redis server calls it for the FUNCTION commands. It never accesses keys itself: the group executes the
// commands that a script issues.
package scripting

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"

	"phonond/cluster/config"
	"phonond/cluster/internal/control/metadata"
	"phonond/cluster/internal/group/scripts"
	"phonond/cluster/internal/late"
	"phonond/fsm"
	"phonond/fsm/lua"
	"phonond/redisproto"
	"phonond/redisproto/resp"
)

// Scripts runs the scripts and functions of all groups on a node.
type Scripts struct {
	*lua.Engine
	log       *scriptLog
	functions *atomic.Pointer[functions]
	server    *late.Value[*redisproto.Server] // checks ACL permissions
	state     *metadata.State                 // holds the libraries
}

// minShared keeps the scripts of a tiny node compiled: see [lua.Limits.Shared].
const minShared = 48 << 20

// New returns a Scripts with no functions; [Scripts.Follow] installs them. memory is like [redisproto.Config.Memory].
func New(
	limits config.Scripts, memory func() int64, log *slog.Logger, server *late.Value[*redisproto.Server],
	state *metadata.State,
) Scripts {
	engine := lua.New(lua.Limits{
		Time:   limits.Time,
		Steps:  int64(limits.Steps),
		Memory: int(limits.Memory),
		Shared: func() int64 { return max(memory()/8*3, minShared) },
	})
	s := Scripts{
		Engine:    engine,
		log:       &scriptLog{log: log},
		functions: new(atomic.Pointer[functions]),
		server:    server,
		state:     state,
	}
	s.functions.Store(&functions{})
	return s
}

// lockForms returns the built-in lock scripts, which the state machine runs without an interpreter, keyed by
// their normalized form.
var lockForms = sync.OnceValue(func() map[string]string {
	engine := lua.New(lua.Limits{})
	forms := map[string]string{}
	for _, text := range fsm.LockScripts() {
		forms[engine.NormalForm(text, text)] = text
	}
	return forms
})

// LockScript returns the built-in lock script that is equivalent to text, or "".
func (s Scripts) LockScript(sha, text string) string {
	if form := s.NormalForm(sha, text); form != "" {
		return lockForms()[form]
	}
	return ""
}

func (s Scripts) Flags(text string) scripts.Flags {
	f, _ := s.Engine.Flags(text)
	return scripts.Flags{Declared: f.Shebang, NoWrites: f.NoWrites, AllowOOM: f.AllowOOM}
}

// Run runs a script, and passes each of its commands to call. whole is false if cancellation or a limit has aborted the
// script, whose changes must then be rolled back.
func (s Scripts) Run(
	ctx context.Context, user string, call func([][]byte) resp.Value, sha, text string, keys, argv [][]byte,
) (reply resp.Value, whole bool) {
	return s.Engine.Run(ctx, &host{scripts: s, user: user, call: call}, sha, text, keys, argv)
}

// FailScript returns the reply of a script if all of its commands return errReply. It accesses no key.
func (s Scripts) FailScript(sha, text string, keys, argv [][]byte, errReply resp.Value) resp.Value {
	reply, _ := s.Run(context.Background(), "", func([][]byte) resp.Value { return errReply }, sha, text, keys, argv)
	return reply
}

// host is the environment in which the Lua engine runs one script.
type host struct {
	scripts Scripts
	user    string // the ACL user; "" for unrestricted access
	call    func([][]byte) resp.Value
	logged  int // bytes passed to redis.log
}

func (h *host) Call(args [][]byte) resp.Value { return h.call(args) }

func (h *host) Allowed(args [][]byte) (allowed, known bool) {
	return h.scripts.server.Get().MayCall(h.user, args)
}

func (h *host) Log(level int, message string) { h.scripts.log.write(level, message, &h.logged) }
