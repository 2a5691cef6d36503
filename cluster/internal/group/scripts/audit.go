package scripts

import (
	"bytes"
	"errors"

	"phonond/cluster/internal/group/answer"
	"phonond/cluster/internal/group/groupapi"
	"phonond/fsm"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// auditedCall is an administrative or destructive command that a script ran, before its writes are committed.
type auditedCall struct {
	call  command.Call
	reply resp.Value
}

// maxAudited limits how often one command is recorded per request, since a script may call it in a loop.
const maxAudited = 16

// noteAudited buffers a call for the audit log until it is known whether the script's writes were committed.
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
	c.Args = args
	c.Client = s.client
	s.audited = append(s.audited, auditedCall{call: c, reply: reply})
}

// auditCalls writes the buffered calls to the audit log. outcome is that of the script's request.
func (t *speculation) auditCalls(outcome answer.Answer) {
	err := outcome.Err()
	mayBeApplied := errors.Is(err, groupapi.ErrUncertain) || errors.Is(err, groupapi.ErrStopped)
	if outcome.Status() != fsm.Applied && !mayBeApplied {
		return // the script's effects were not applied, so there is nothing to audit
	}
	for _, a := range t.audited {
		if err != nil {
			a.reply = resp.Err("TIMEOUT") // the outcome is unknown: another leader may still commit the entry
		}
		t.runner.audit(a.call, a.reply, false)
	}
}

func (r *Runner) audit(c command.Call, reply resp.Value, denied bool) {
	if r.cfg.Host.Audit != nil {
		r.cfg.Host.Audit(c, reply, denied)
	}
}
