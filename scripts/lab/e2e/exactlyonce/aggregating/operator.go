//go:build unix

package aggregating

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
)

// What the workers' errors say about a database that is not as the cluster has left it.
const (
	behind    = "is behind"
	foreign   = "was written by another cluster"
	unguarded = "it has no guard"
)

// advice matches the command that such an error names, without its option.
var advice = regexp.MustCompile(`phononctl (records resolve \S+) --(?:replay|accept)`)

// awaitReport waits until one of the workers logs a line that contains text and names a command.
func (t *trial) awaitReport(ctx context.Context, text string, workers ...*worker) (line string, _ error) {
	err := t.Await(ctx, func() error {
		if line = findReport(text, workers); line == "" {
			return fmt.Errorf("no report says %q and names a command", text)
		}
		return nil
	})
	return line, err
}

func findReport(text string, workers []*worker) string {
	for _, w := range workers {
		if line := findIn(w.unread(), text); line != "" {
			return line
		}
	}
	return ""
}

func findIn(log, text string) string {
	for line := range strings.Lines(log) {
		if strings.Contains(line, text) && advice.MatchString(line) {
			return line
		}
	}
	return ""
}

// awaitRefusal waits until each worker has refused to store, and status warns. It returns a worker's error, and fails
// if the database does not have the given contents any more.
func (t *trial) awaitRefusal(ctx context.Context, cause, contents string) (report string, err error) {
	defer t.sole.Store(nil)
	for _, w := range t.workers {
		t.sole.Store(w)
		if report, err = t.awaitReport(ctx, cause, w); err != nil {
			return "", fmt.Errorf("%s: %w", w.client, err)
		}
	}
	t.sole.Store(nil)
	if err := t.Await(ctx, func() error { return t.checkStatus(ctx, cause) }); err != nil {
		return "", err
	}
	now, err := t.db.contents(ctx)
	if err == nil && now != contents {
		err = fmt.Errorf("the database was changed from\n%sto\n%s", contents, now)
	}
	return report, err
}

// checkStatus fails unless status warns, and the command that it names shows the aggregator with the cause.
func (t *trial) checkStatus(ctx context.Context, cause string) error {
	const command = "records --failing"
	status, err := t.Phononctl(ctx, "status")
	if err != nil || !strings.Contains(status, "phononctl "+command) {
		return errors.Join(err, fmt.Errorf("status does not warn:\n%s", status))
	}
	records, err := t.Phononctl(ctx, strings.Fields(command)...)
	for line := range strings.Lines(records) {
		if slices.Contains(strings.Fields(line), t.name) && strings.Contains(line, cause) {
			return err
		}
	}
	return errors.Join(err, fmt.Errorf("phononctl %s does not say %q:\n%s", command, cause, records))
}

// resolve runs the command in a report, with the option --replay or --accept, which the report must offer.
func (t *trial) resolve(ctx context.Context, report, option string) error {
	if !strings.Contains(report, option) {
		return fmt.Errorf("the report does not offer %s: %s", option, report)
	}
	return t.resolveWith(ctx, report, option)
}

func (t *trial) resolveWith(ctx context.Context, report, option string) error {
	_, err := t.Phononctl(ctx, append(strings.Fields(advice.FindStringSubmatch(report)[1]), option, "--yes")...)
	t.markLogsRead()
	t.earlyEnds += 2
	return err
}

func (t *trial) markLogsRead() {
	for _, w := range t.workers {
		w.read += len(w.unread())
	}
}

// refuseAndResolve expects the workers to leave the database as it is, until the operator follows their advice.
func (t *trial) refuseAndResolve(ctx context.Context, cause, contents, option string) error {
	report, err := t.awaitRefusal(ctx, cause, contents)
	if err != nil {
		return err
	}
	return t.resolve(ctx, report, option)
}

// settle waits until further events are stored, after a fault that may or may not need a replay. It returns how many
// the workers have asked for.
func (t *trial) settle(ctx context.Context) (replays int, _ error) {
	var failed error
	target := int64(0)
	err := t.Await(ctx, func() error {
		if report := findReport("MISMATCH", t.workers); report != "" {
			replays++
			target = 0
			failed = errors.Join(failed, t.resolve(ctx, report, "--replay"))
		}
		if target == 0 {
			position, err := t.readPosition()
			if err != nil {
				return err
			}
			target = position + sourceKeys
		}
		return t.db.has(ctx, target)
	})
	return replays, errors.Join(failed, err)
}
