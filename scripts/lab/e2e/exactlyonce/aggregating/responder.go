//go:build unix

package aggregating

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"phonond/scripts/lab/e2e/exactlyonce/rig"
)

// errCall marks an error that a client has returned to a responder.
var errCall = errors.New("the call has failed")

// responder is a worker that answers each line of its input with a line, and closes its aggregator at the end.
type responder struct{ *worker }

// startResponder starts a worker with the role read or meter. It is killed at the end of the trial.
func (t *trial) startResponder(client, role string, flags ...string) (_ *responder, err error) {
	s := t.setup()
	s.label = role + "-"
	r := &responder{worker: &worker{setup: s, trial: t, client: client}}
	r.log, err = t.NewLog(r.String())
	if err != nil {
		return nil, err
	}
	t.responders = append(t.responders, r)
	cmd := r.command(strings.Join(s.nodes, ","), append(flags, "-role", role)...)
	r.process, err = rig.StartWorker(cmd, rig.WorkerOptions{Name: r.String(), Timeout: t.Timeout})
	return r, err
}

// ask has no context, so that stopping the readers does not abandon a call.
func (r *responder) ask(words ...string) (string, error) {
	reply, err := r.process.Ask(context.Background(), words...)
	if err != nil {
		return "", err
	}
	if text, failed := strings.CutPrefix(reply, "error "); failed {
		return "", fmt.Errorf("%s, %q: %w: %s", r, words, errCall, text)
	}
	return strings.TrimSpace(reply), nil
}

// finish fails unless the responder closes its aggregator without an error.
func (r *responder) finish(ctx context.Context) error {
	return errors.Join(r.process.CloseInput(), r.awaitExit(ctx))
}
