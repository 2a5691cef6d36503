package group

import (
	"bytes"
	"errors"

	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// auditedCall is an administrative or destructive command that a script has executed on its fork.
type auditedCall struct {
	call  command.Call
	reply resp.Value
}

// maxAudited is how many calls of the same command are recorded for one request. A script may call it in a loop.
const maxAudited = 16

// noteAudited keeps a call for the audit log until it is known whether the script's effects are applied.
func (s *scriptCalls) noteAudited(c command.Call, reply resp.Value) {
	same := 0
	for _, a := range s.audited {
		if a.call.Spec == c.Spec && a.reply.IsError() == reply.IsError() {
			same++
		}
	}
	if same == maxAudited {
		return
	}
	args := make([][]byte, len(c.Args))
	for i, a := range c.Args {
		args[i] = bytes.Clone(a)
	}
	c.Args, c.Client = args, s.client
	s.audited = append(s.audited, auditedCall{c, reply})
}

// auditCalls records the calls of the trial. err is the outcome of its effects.
func (t *speculation) auditCalls(err error) {
	if err != nil && !errors.Is(err, ErrUncertain) && !errors.Is(err, ErrStopped) {
		return // nothing was applied
	}
	for _, a := range t.audited {
		if err != nil {
			a.reply = resp.Err("TIMEOUT") // another leader may still commit the entry
		}
		t.g.audit(a.call, a.reply, false)
	}
}

func (g *Group) audit(c command.Call, reply resp.Value, denied bool) {
	if g.cfg.Audit != nil {
		g.cfg.Audit(c, reply, denied)
	}
}
