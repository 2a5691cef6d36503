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
type responder struct{ *rig.Worker }

// startResponder starts a worker with the role read or meter. It is killed at the end of the trial.
func (t *trial) startResponder(client, role string, flags ...string) (*responder, error) {
	log, err := t.NewLog(role + "-" + client)
	if err != nil {
		return nil, err
	}
	s := t.setup()
	s.flags = append(flags, "-role", role)
	process, err := t.StartWorker(t.command(s, client, s.nodes...), log, nil)
	return &responder{process}, err
}

// ask has no context, so that stopping the readers does not abandon a call.
func (r *responder) ask(words ...string) (string, error) {
	reply, err := r.Ask(context.Background(), words...)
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
	return errors.Join(r.CloseInput(), r.AwaitExit(ctx, 0))
}
