package scripts

import (
	"context"
	"slices"
	"time"

	"phonond/fsm"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

var (
	errNoFunction   = resp.Err("ERR Function not found")
	errFunctionKeys = resp.Err("ERR Bad number of keys provided")
)

// needsUnknownFunction reports whether a call needs a function that this node does not have. It may have been
// loaded while the node was unreachable.
func (r *Runner) needsUnknownFunction(calls []command.Call) bool {
	return slices.ContainsFunc(calls, func(c command.Call) bool {
		if c.Spec.Scripting != command.RunFunction {
			return false
		}
		_, ok := r.cfg.Host.Engine.Function(string(c.Args[1]))
		return !ok
	})
}

// function runs the function of FCALL or FCALL_RO.
func (t *speculation) function(c command.Call) resp.Value {
	f, ok := t.runner.cfg.Host.Engine.Function(string(c.Args[1]))
	if !ok {
		return errNoFunction
	}
	keys, argv, errReply := fsm.ScriptArgs(c.Args)
	switch {
	case errReply.Is(resp.ErrNotInteger):
		return errFunctionKeys
	case errReply.IsError():
		return errReply
	}

	now := &RunningFunction{Name: f.Name, Began: time.Now()}
	for _, a := range c.Args {
		now.Command = append(now.Command, string(a))
	}
	t.runner.running.setFunction(t.running, now)
	defer t.runner.running.setFunction(t.running, nil)
	return t.execute(c, f.Flags, func(ctx context.Context, s *scriptCalls) (resp.Value, bool) {
		return f.Run(ctx, s.user, s.call, keys, argv)
	})
}
