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
	"github.com/spf13/cobra"

	"phonond/cluster/shared/cli"
	"phonond/cmd/internal/transfer"
)

var importHelp = topic{
	summary: "Copy keys from a Redis or an RDB file",
	about: "Copy the keys and functions of a Redis or an RDB file into the cluster. Rerun an interrupted " +
		"import to resume it. The exit code is 4 if the copy is incomplete, or differs from the source.",
	examples: []string{
		"See what would be copied from a Redis", "phononctl import --from redis://10.0.0.5:6379 --dry-run",
		"Copy database 1 of a file into database 0", "phononctl import --from dump.rdb --db 1:0",
		"Copy from the master of a Sentinel", "phononctl import --from 'redis://10.0.0.5:26379?master_name=cache'",
	},
}

func (a *app) importKeys() *cobra.Command {
	var m copyFlags
	c := &cobra.Command{Use: "import --from URL|FILE", Args: argCount(0, 0), Annotations: mutating}
	c.Flags().StringVar(&m.url, "from", "",
		"an RDB file, which may be gzipped, - for standard input, or the `URL` of a Redis or a Sentinel: "+
			"redis://[USER:PASSWORD@]HOST:PORT[/DB], or rediss:// for TLS; the password may also be given in "+redisPassword)
	m.flags(c.Flags())
	c.Flags().BoolVar(&m.force, "force", false, "import even if the nodes appear to lack memory or disk space")
	c.Flags().BoolVar(&m.partial, "allow-partial", false,
		"accept a source that has only part of the data, such as one shard of a Redis Cluster, a replica that is "+
			"not synchronized, a source without keys, or with --replace one that lacks some of the cluster's keys")
	cancel := c.Flags().Bool("cancel", false, "abandon the interrupted imports listed by status; keys already copied stay")
	c.RunE = a.untimed(func(ctx context.Context, _ []string) error {
		switch {
		case !*cancel:
			return a.copyKeys(ctx, "import", &m)
		case m.url != "" || m.dryRun:
			return usageError{errors.New("--cancel abandons all interrupted imports: use it without --from and --dry-run")}
		}
		return a.cancelImports(ctx)
	})
	return withHelp(c, importHelp)
}

// importRecord checks the cluster's capacity for an import, and registers the import there until it completes,
// so that status can print the command that resumes it. Both are best effort, because the user of an import
// needs no administrative permissions.
type importRecord struct {
	a      *app
	flags  copyFlags
	source string
	say    func(string)
	stored bool
}

// prepare is the [transfer.Options.Prepare] of an import.
func (r *importRecord) prepare(ctx context.Context, growth []transfer.Growth) error {
	if err := r.checkCapacity(ctx, growth); err != nil && r.flags.dryRun {
		r.say("The import would be rejected: " + err.Error() + ".")
	} else if err != nil {
		return fmt.Errorf("nothing was copied: %w", err)
	}
	if !r.flags.dryRun {
		r.store(ctx)
	}
	return nil
}

// checkEarly is the [transfer.Options.CheckCapacity] of an import. A dry run continues, to report all that is needed.
func (r *importRecord) checkEarly(ctx context.Context, growth []transfer.Growth) error {
	if r.flags.dryRun {
		return nil
	}
	return r.checkCapacity(ctx, growth)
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
		reply, _ := errors.AsType[redis.Error](err)
		return errors.New(strings.TrimPrefix(reply.Error(), "OOM ") +
			". The sizes are estimated from a sample of the keys; --force imports anyway")
	case err != nil:
		r.say("The capacity of the cluster was not checked: " + err.Error())
	}
	return nil
}

func (r *importRecord) store(ctx context.Context) {
	err := r.do(ctx, "BEGIN", r.source, r.flags.importArgs())
	r.stored = err == nil || r.stored
	if err != nil {
		r.say("\"phononctl status\" may not show this import: " + err.Error())
	}
}

// finish updates the record after the import has finished with err.
func (r *importRecord) finish(ctx context.Context, err error) {
	switch {
	case r.flags.dryRun:
	case err == nil: // an earlier run may have stored a record even if this one did not
		if err := r.do(ctx, "END", r.source); err != nil && r.stored {
			r.say("The import is complete, but \"phononctl status\" may still list it until \"phononctl import --cancel\": " +
				err.Error())
		}
	case r.stored && (errors.Is(err, transfer.ErrExists) || errors.Is(err, transfer.ErrLibrary)):
		r.flags.skip = true // suggest --skip, which overwrites nothing: the same command would stop at the conflict again
		r.store(ctx)
	}
}

func (r *importRecord) do(ctx context.Context, args ...any) error {
	return r.a.withTimeout(ctx, func(ctx context.Context) error {
		_, err := r.a.client.Do(ctx, append([]any{"PHONON.IMPORT"}, args...)...)
		return err
	})
}

// importArgs returns the shell-quoted arguments that repeat the import, without the password.
func (m *copyFlags) importArgs() string {
	args := []string{"--from", cli.ShellQuote(withoutPassword(m.url))}
	add := func(flag string, values ...string) {
		for _, v := range values {
			if v != "" {
				args = append(args, flag, cli.ShellQuote(v))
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
	addIf := func(set bool, flag string) {
		if set {
			args = append(args, flag)
		}
	}
	addIf(m.replace, "--replace")
	addIf(m.skip, "--skip")
	addIf(m.noVerify, "--no-verify")
	addIf(m.force, "--force")
	addIf(m.partial, "--allow-partial")
	return strings.Join(args, " ")
}

// withoutPassword returns the value of --from without the password of a URL.
func withoutPassword(from string) string {
	if isFile(from) {
		return from
	}
	u, _ := url.Parse(from) // cannot fail: redisServer has validated the URL
	if user := u.User.Username(); user == "" || hasOnlyPassword(u) {
		u.User = nil
	} else {
		u.User = url.UserPassword(user, "") // without the colon, a node would redact the name
	}
	return u.String()
}

// cancelImports deletes the records of all imports.
func (a *app) cancelImports(ctx context.Context) error {
	if err := (&importRecord{a: a}).do(ctx, "END"); err != nil {
		return err
	}
	a.notify("All import records were deleted. Keys already copied stay, and a running phononctl import continues.")
	return nil
}
