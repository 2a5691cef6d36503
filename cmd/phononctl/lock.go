package main

import (
	"context"
	"errors"
	"fmt"
	"math"
	"strings"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"phonond/client"
)

// Exit codes that "lock NAME -- CMD" uses for its own failures. As in shells, a command killed by a signal
// yields 128 plus the signal number.
const (
	exitLost     = 123 // the lock was lost, so the command was terminated
	exitTimeout  = 124 // the lock was not acquired in time
	exitInternal = 125 // phononctl itself failed, for example on an invalid flag
	exitNoExec   = 126 // the command cannot be executed
	exitNotFound = 127 // the command does not exist
)

// supervisorPipeEnv is set only in the supervisor of "lock NAME -- CMD". It holds the file descriptor of a pipe
// that carries signals, one byte each, and that closes when the parent exits.
const supervisorPipeEnv = "PHONONCTL_KEEPER_PIPE"

// lockName is the only command that runs another command.
const lockName = "lock"

func (a *app) lock() *cobra.Command {
	c := &cobra.Command{Use: "lock NAME -- CMD | info KEY | force KEY TOKEN | audit", Args: argCount(1, math.MaxInt)}
	j := lockJob{app: a, lockFlags: newLockFlags(c.Flags())}
	c.RunE = a.untimed(func(ctx context.Context, words []string) error {
		if err := j.check(words, a.line.child, a.line.dashes); err != nil {
			return exitCode{code: exitInternal, text: err.Error()}
		}
		j.name = words[0]
		j.child = a.line.child
		return runLocked(ctx, &j)
	})

	info := &cobra.Command{Use: "info KEY", Args: argCount(1, 1)}
	info.RunE = a.timed(func(ctx context.Context, words []string) error { return lockInfo(ctx, a, words[0]) })
	audit := &cobra.Command{Use: "audit", Args: argCount(0, 0)}
	audit.RunE = a.timed(func(ctx context.Context, _ []string) error { return lockAudit(ctx, a) })

	force := &cobra.Command{Use: "force KEY TOKEN", Args: argCount(2, 2), Annotations: mutating}
	reason := force.Flags().String("reason", "", "`TEXT` to record for lock audit")
	force.RunE = a.timed(func(ctx context.Context, words []string) error {
		return lockForce(ctx, a, words[0], words[1], *reason)
	})

	a.db.flag(c.Flags(), "database `NUMBER` of the lock (default 0)")
	a.db.flag(force.Flags(), "database `NUMBER` of the lock (default 0)")
	a.db.flag(info.Flags(), findsDatabase)
	a.db.flag(audit.Flags(), listsDatabase)
	c.AddCommand(info, force, audit)
	return c
}

// lockFlags are the flags of "lock NAME -- CMD".
type lockFlags struct {
	shared, try            bool
	limit                  int
	ttl, wait, delay       time.Duration
	killAfter, holdAtLeast time.Duration
	meta                   string

	given func(name string) bool // whether a flag was given
}

func newLockFlags(fs *pflag.FlagSet) *lockFlags {
	f := &lockFlags{given: fs.Changed}
	fs.BoolVar(&f.shared, "shared", false, "share the lock with other holders that use --shared")
	fs.IntVar(&f.limit, "limit", 0, "use a semaphore with `NUMBER` permits; all holders must pass the same number")
	fs.BoolVar(&f.try, "try", false, "do not wait for the lock")
	timeVar(fs, &f.ttl, "ttl", 15*time.Second,
		"session TTL, from 1s to 24h: the lock is released this long after this machine dies")
	timeVar(fs, &f.wait, "wait", 0, "maximum time to wait for the lock (default: no limit)")
	timeVar(fs, &f.delay, "delay", 0, "lock delay: how long the lock stays unavailable after its holder loses it")
	timeVar(fs, &f.killAfter, "kill-after", 5*time.Second,
		"time from SIGTERM to SIGKILL if the lock is lost or cannot be renewed; --ttl is at least twice this")
	timeVar(fs, &f.holdAtLeast, "hold-at-least", 0,
		"hold the lock at least this long from the command's start, even if it exits sooner")
	fs.StringVar(&f.meta, "meta", "", "`TEXT` to show in lock info")
	return f
}

// lockJob is a command that runs while its lock is held.
type lockJob struct {
	*app
	*lockFlags
	name  string   // lock key
	child []string // the command to run and its arguments
}

// check validates the arguments and flags of "lock NAME -- CMD", and derives the unset durations.
func (f *lockFlags) check(words, child []string, dashes bool) error {
	switch hint := lockVerbHint(words[0]); {
	case hint != "" && (!dashes || len(words) > 1):
		return fmt.Errorf(
			"%q is not a subcommand, so nothing was run: %s.\nTo take a lock of that name: phononctl lock %[1]s -- CMD",
			words[0], hint)
	case len(child) == 0:
		return errors.New("missing command: use phononctl lock NAME -- CMD [ARG ...]; \"phononctl locks\" lists the locks")
	case len(words) != 1:
		return fmt.Errorf("want one lock name before --, got %d: phononctl lock NAME -- CMD [ARG ...]", len(words))
	case strings.TrimSpace(words[0]) == "":
		return fmt.Errorf("invalid lock name %q: is a shell variable unset?", words[0])
	case f.given("limit") && f.limit < 1:
		return fmt.Errorf("--limit %d: must be at least 1", f.limit)
	case f.limit > 0 && (f.shared || f.delay > 0 || f.holdAtLeast > 0):
		return errors.New("--limit cannot be combined with --shared, --delay or --hold-at-least")
	case f.shared && f.holdAtLeast > 0:
		return errors.New("--hold-at-least cannot be combined with --shared")
	case f.try && f.wait > 0:
		return errors.New("--try does not wait: remove --wait or --try")
	}

	durations := map[string]time.Duration{
		"wait":          f.wait,
		"delay":         f.delay,
		"kill-after":    f.killAfter,
		"hold-at-least": f.holdAtLeast,
	}
	for name, d := range durations {
		if d < 0 {
			return fmt.Errorf("--%s %v: must not be negative", name, d)
		}
	}
	return f.checkTimes()
}

// checkTimes ensures that --ttl is at least twice --kill-after: the command gets SIGTERM after half the TTL
// without a keep-alive, and must be dead before the lock can expire. If only one flag is given, the other is
// derived from it.
func (f *lockFlags) checkTimes() error {
	switch {
	case f.given("ttl") && (f.ttl < client.MinSessionTTL || f.ttl > client.MaxSessionTTL):
		return fmt.Errorf("--ttl %v: must be from %v to %v", f.ttl, client.MinSessionTTL, client.MaxSessionTTL)
	case !f.given("kill-after"):
		f.killAfter = min(f.killAfter, f.ttl/3)
	case !f.given("ttl"):
		f.ttl = max(f.ttl, 3*f.killAfter)
	default: // both flags are given: raise the TTL rather than fail, because release 0.1.0 accepted any pair
		f.ttl = max(f.ttl, 2*f.killAfter)
	}
	if f.ttl > client.MaxSessionTTL {
		return fmt.Errorf(
			"--kill-after %v is too long: the command must exit before the session expires, and the maximum TTL is %v",
			f.killAfter, client.MaxSessionTTL)
	}
	return nil
}

// grant is a held lock or semaphore permit.
type grant interface {
	Token() uint64
	Context() context.Context
}

// acquire acquires the lock or a permit, according to the flags.
func (j *lockJob) acquire(ctx context.Context, p *client.Process) (grant, error) {
	how := client.LockOptions{Shared: j.shared, Delay: j.delay, Meta: j.meta}
	switch s := p.Semaphore(j.name, j.limit).WithMeta(j.meta); {
	case j.limit > 0 && j.try:
		return s.TryAcquire(ctx, 1)
	case j.limit > 0:
		return s.Acquire(ctx, 1)
	case j.try:
		return p.TryLock(ctx, j.name, how)
	}
	return p.Lock(ctx, j.name, how)
}

// describeHolder returns a suffix for the "not free" message that names the current holder, if known.
func (j *lockJob) describeHolder() string {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	l, err := j.client.Admin().Lock(ctx, j.name)
	switch {
	case err != nil && !errors.Is(err, redis.Nil):
		return ", and the cluster is unreachable"
	case err != nil || len(l.Holders) == 0:
		return ""
	}
	h := l.Holders[0]
	text := ": " + sanitize(h.Owner) + " holds it"
	if h.HeldMs >= 0 {
		text = fmt.Sprintf(": %s has held it for %v", sanitize(h.Owner), inMs(h.HeldMs).Round(time.Second))
	}
	if h.Meta != "" {
		text += " (" + sanitize(h.Meta) + ")"
	}
	return text
}

// explain returns the text of err, followed by advice if there is any.
func explain(err error) string {
	if hint := advice(err); hint != "" {
		return err.Error() + "\n" + hint
	}
	return err.Error()
}
