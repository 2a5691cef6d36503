package main

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/redis/go-redis/v9"

	"phonond/cmd/phononctl/transfer"
)

// importRecord checks the preconditions of an import, and has the cluster record it until it is complete, so that status can
// print the command that continues it. Older releases can do neither, and a user may lack the right: the import runs all the same.
type importRecord struct {
	a      *app
	flags  copyFlags
	source string
	say    func(string)
	stored bool
}

// prepare is the [transfer.Options.Prepare] of an import.
func (r *importRecord) prepare(ctx context.Context, growth []transfer.Growth) error {
	if err := r.checkCapacity(ctx, growth); err != nil {
		return err
	}
	if !r.flags.dryRun {
		r.store(ctx)
	}
	return nil
}

func (r *importRecord) checkCapacity(ctx context.Context, growth []transfer.Growth) error {
	if r.flags.force {
		return nil
	}
	args := []any{"CHECK"}
	for _, g := range growth {
		args = append(args, g.Key, g.Bytes)
	}
	switch err := r.do(ctx, args...); {
	case redis.HasErrorPrefix(err, "OOM "):
		why := strings.TrimPrefix(replyOf(err), "OOM ") + ". The sizes are estimated from a sample of the keys; --force imports all the same"
		if !r.flags.dryRun {
			return errors.New("nothing was copied: " + why)
		}
		r.say("The import would be refused: " + why + ".")
	case err != nil && !redis.HasErrorPrefix(err, "unknown command"):
		r.say("The capacity of the cluster was not checked: " + err.Error())
	}
	return nil
}

// replyOf returns the text of the error reply in err.
func replyOf(err error) string {
	if reply, ok := errors.AsType[redis.Error](err); ok {
		return reply.Error()
	}
	return err.Error()
}

func (r *importRecord) store(ctx context.Context) {
	err := r.do(ctx, "BEGIN", r.source, r.flags.importArgs())
	r.stored = err == nil || r.stored
	if err != nil && !redis.HasErrorPrefix(err, "unknown command") {
		r.say("\"phononctl status\" may not show this import: " + err.Error())
	}
}

// finish updates the record after the import has ended with err.
func (r *importRecord) finish(ctx context.Context, err error) {
	switch {
	case r.flags.dryRun:
	case err == nil: // even if this run has stored no record: an earlier one may have
		if err := r.do(ctx, "END", r.source); err != nil && r.stored {
			r.say("The import is complete, but \"phononctl status\" may still list it until \"phononctl import --cancel\": " + err.Error())
		}
	case r.stored && (errors.Is(err, transfer.ErrExists) || errors.Is(err, transfer.ErrLibrary)):
		r.flags.skip = true // the same command would stop again; this way forward overwrites nothing
		r.store(ctx)
	}
}

func (r *importRecord) do(ctx context.Context, args ...any) error {
	return r.a.withTimeout(ctx, func(ctx context.Context) error {
		_, err := r.a.client.Do(ctx, append([]any{"PHONON.IMPORT"}, args...)...)
		return err
	})
}

// importArgs returns the arguments that repeat an import, for a shell. They have no password.
func (m *copyFlags) importArgs() string {
	from, _ := url.Parse(m.url) // redisServer has accepted it
	if user := from.User.Username(); user != "" {
		from.User = url.User(user)
	} else {
		from.User = nil
	}
	args := []string{"--from", shellQuote(from.String())}
	add := func(flag string, values ...string) {
		for _, v := range values {
			if v != "" {
				args = append(args, flag, shellQuote(v))
			}
		}
	}
	add("--match", m.match)
	add("--exclude", m.exclude...)
	add("--db", m.dbs...)
	if state, err := filepath.Abs(m.state); m.state != "" && err == nil {
		add("--state", state)
	}
	if m.parallel != defaultParallel {
		add("--parallel", strconv.Itoa(m.parallel))
	}
	for _, f := range []struct {
		name string
		set  bool
	}{{"--replace", m.replace}, {"--skip", m.skip}, {"--no-verify", m.trust}, {"--force", m.force}} {
		if f.set {
			args = append(args, f.name)
		}
	}
	return strings.Join(args, " ")
}

// cancelImports deletes the records of all imports.
func (a *app) cancelImports(ctx context.Context) error {
	if err := (&importRecord{a: a}).do(ctx, "END"); err != nil {
		return err
	}
	fmt.Fprintln(a.stderr, "No import is recorded any more. The keys that were copied stay, and a phononctl import that still runs continues.")
	return nil
}
