//go:build unix

package aggregating

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"time"

	"phonond/scripts/harness/proctest"
)

// errCall marks an error that a client has returned to a responder.
var errCall = errors.New("the call has failed")

// responder is a worker that answers each line of its input with a line, and closes its aggregator at the end.
type responder struct {
	*worker
	requests, replies *os.File
	lines             *bufio.Reader
}

// startResponder starts a worker with the role read or meter. It is killed at the end of the trial.
func (t *trial) startResponder(client, role string, flags ...string) (_ *responder, err error) {
	s := t.setup()
	s.label = role + "-"
	r := &responder{worker: &worker{setup: s, trial: t, client: client}}
	r.log, err = os.CreateTemp(t.Dir, "worker-")
	if err != nil {
		return nil, err
	}
	t.responders = append(t.responders, r)
	stdin, requests, err1 := os.Pipe()
	replies, stdout, err2 := os.Pipe()
	defer stdin.Close()
	defer stdout.Close()
	r.requests, r.replies, r.lines = requests, replies, bufio.NewReader(replies)
	if err := errors.Join(err1, err2); err != nil {
		return nil, err
	}
	cmd := r.command(strings.Join(s.nodes, ","), append(flags, "-role", role)...)
	cmd.Stdin, cmd.Stdout = stdin, stdout
	r.process, err = proctest.StartProcess(cmd)
	return r, err
}

func (r *responder) ask(words ...string) (string, error) {
	_, err := fmt.Fprintln(r.requests, strings.Join(words, " "))
	if err := errors.Join(err, r.replies.SetReadDeadline(time.Now().Add(r.trial.Timeout))); err != nil {
		return "", err
	}
	reply, err := r.lines.ReadString('\n')
	if err != nil {
		return "", fmt.Errorf("%s does not answer %q: %w", r, words, err)
	}
	if text, failed := strings.CutPrefix(reply, "error "); failed {
		return "", fmt.Errorf("%s, %q: %w: %s", r, words, errCall, text)
	}
	return strings.TrimSpace(reply), nil
}

// finish fails unless the responder closes its aggregator without an error.
func (r *responder) finish(ctx context.Context) error {
	return errors.Join(r.requests.Close(), r.awaitProcess(ctx, 0))
}

func (r *responder) close() {
	r.kill()
	r.requests.Close()
	r.replies.Close()
	r.log.Close()
}
