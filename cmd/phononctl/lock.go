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

// Exit codes of "lock NAME -- CMD" that are not the command's. If a signal ended the command, the code is 128 plus the
// signal's number, as in shells.
const (
	exitLost     = 123 // the lock was lost, and the command was ended for that reason
	exitTimeout  = 124 // the lock was not free in time
	exitInternal = 125 // phononctl itself failed, for example because of a wrong flag
	exitNoExec   = 126 // the command cannot be executed
	exitNotFound = 127 // the command does not exist
)

// supervisorPipeEnv is an environment variable that only the keeper has, the second process of "lock NAME -- CMD". Its value is
// the file descriptor of a pipe that carries signals, one byte each. The pipe is closed when the first process ends.
const supervisorPipeEnv = "PHONONCTL_KEEPER_PIPE"

// lockName is the command that may run another one, behind --.
const lockName = "lock"

func (a *app) lock() *cobra.Command {
	c := &cobra.Command{
		Use: "lock NAME -- CMD | info KEY | force KEY TOKEN | audit", Short: "run a command while holding a lock, or inspect locks", Args: argCount(1, math.MaxInt),
		Long: "Wait for the lock NAME, run CMD, and release the lock when CMD ends. CMD finds the fencing token in the\n" +
			"environment variable PHONOND_LOCK_TOKEN. The exit code is that of CMD, or 123 if the lock was lost, 124 if it\n" +
			"was not free in time, 125 if phononctl failed, 126 if CMD cannot be executed, 127 if CMD does not exist.\n" +
			"The -- may be left out if CMD has none.",
		Example: "  phononctl lock nightly -- ./backup.sh\n" +
			"  phononctl lock nightly --try -- ./backup.sh         # do not wait\n" +
			"  phononctl lock uploads --limit 3 -- ./upload.sh     # three at a time",
	}
	j := lockJob{app: a, lockFlags: newLockFlags(c.Flags())}
	c.RunE = a.untimed(func(ctx context.Context, words []string) error {
		if err := j.check(words, a.line.child); err != nil {
			return exitCode{exitInternal, err.Error()}
		}
		j.name, j.child = words[0], a.line.child
		return runLocked(ctx, &j)
	})
	info := &cobra.Command{Use: "info KEY", Short: "show the holders and waiters of a lock", Args: argCount(1, 1)}
	info.RunE = a.timed(func(ctx context.Context, words []string) error { return lockInfo(ctx, a, words[0]) })
	audit := &cobra.Command{Use: "audit", Short: "list the locks that were taken by force", Args: argCount(0, 0)}
	audit.RunE = a.timed(func(ctx context.Context, _ []string) error { return lockAudit(ctx, a) })
	force := &cobra.Command{Use: "force KEY TOKEN", Short: "take a lock from its holder", Args: argCount(2, 2), Annotations: mutating}
	reason := force.Flags().String("reason", "", "a `TEXT` that lock audit shows")
	force.RunE = a.timed(func(ctx context.Context, words []string) error { return lockForce(ctx, a, words[0], words[1], *reason) })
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
	fs.IntVar(&f.limit, "limit", 0, "a semaphore: a `NUMBER` of holders may have it at once; all must give the same number")
	fs.BoolVar(&f.try, "try", false, "do not wait for the lock")
	timeVar(fs, &f.ttl, "ttl", 15*time.Second, "time after which the lock is free if this machine dies, from 1s to 24h")
	timeVar(fs, &f.wait, "wait", 0, "longest time to wait for the lock; default: no limit")
	timeVar(fs, &f.delay, "delay", 0, "time for which nobody gets the lock after its holder has lost it")
	timeVar(fs, &f.killAfter, "kill-after", 5*time.Second, "time that the command has to end after the lock is lost or in doubt; --ttl is at least twice as long")
	timeVar(fs, &f.holdAtLeast, "hold-at-least", 0, "hold the lock for this time from the command's start, even if the command ends sooner")
	fs.StringVar(&f.meta, "meta", "", "a `TEXT` that lock info shows")
	return f
}

// lockJob is a command that runs while its lock is held.
type lockJob struct {
	*app
	*lockFlags
	name  string   // of the lock
	child []string // the command
}

// check checks the words and flags of "lock NAME -- CMD", and sets the times that follow from others.
func (f *lockFlags) check(words, child []string) error {
	switch {
	case len(child) == 0:
		return errors.New("which command? phononctl lock NAME -- CMD [ARG ...]; \"phononctl locks\" lists the locks")
	case len(words) != 1:
		return fmt.Errorf("one name stands before --, not %d: phononctl lock NAME -- CMD [ARG ...]", len(words))
	case strings.TrimSpace(words[0]) == "":
		return fmt.Errorf("the name of the lock is %q: is a variable not set?", words[0])
	case f.given("limit") && f.limit < 1:
		return fmt.Errorf("--limit %d: it is a number from 1", f.limit)
	case f.limit > 0 && (f.shared || f.delay > 0 || f.holdAtLeast > 0):
		return errors.New("--limit goes with none of --shared, --delay and --hold-at-least")
	case f.shared && f.holdAtLeast > 0:
		return errors.New("--hold-at-least does not go with --shared")
	case f.try && f.wait > 0:
		return errors.New("--try does not wait: remove --wait or --try")
	}
	for name, d := range map[string]time.Duration{"wait": f.wait, "delay": f.delay, "kill-after": f.killAfter, "hold-at-least": f.holdAtLeast} {
		if d < 0 {
			return fmt.Errorf("--%s %v: it cannot be less than 0", name, d)
		}
	}
	return f.checkTimes()
}

// checkTimes makes --ttl at least twice --kill-after. The lock is in doubt after half of --ttl, and the command must have
// ended before another holder may get the lock. If only one of the two times is given, the other follows from it.
func (f *lockFlags) checkTimes() error {
	switch {
	case f.given("ttl") && (f.ttl < client.MinSessionTTL || f.ttl > client.MaxSessionTTL):
		return fmt.Errorf("--ttl %v: it is from %v to %v", f.ttl, client.MinSessionTTL, client.MaxSessionTTL)
	case !f.given("kill-after"):
		f.killAfter = min(f.killAfter, f.ttl/3)
	case !f.given("ttl"):
		f.ttl = max(f.ttl, 3*f.killAfter)
	default: // release 0.1.0 accepts any pair
		f.ttl = max(f.ttl, 2*f.killAfter)
	}
	if f.ttl > client.MaxSessionTTL {
		return fmt.Errorf("--kill-after %v is too long: the command must end before another holder may get the lock, which is after %v at most", f.killAfter, client.MaxSessionTTL)
	}
	return nil
}

// grant is what the command runs with: a lock or a permit of a semaphore.
type grant interface {
	Token() uint64
	Context() context.Context
}

// acquire gets the lock or a permit, as the flags say.
func (j *lockJob) acquire(ctx context.Context, p *client.Process) (grant, error) {
	how := client.LockOptions{Shared: j.shared, Delay: j.delay, Meta: j.meta}
	switch s := p.Semaphore(j.name, j.limit); {
	case j.limit > 0 && j.try:
		return s.TryAcquire(ctx, 1)
	case j.limit > 0:
		return s.Acquire(ctx, 1)
	case j.try:
		return p.TryLock(ctx, j.name, how)
	}
	return p.Lock(ctx, j.name, how)
}

// describeHolder describes who holds the lock, if that is known. It ends the message that the lock was not free.
func (j *lockJob) describeHolder() string {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	l, err := j.client.Admin().Lock(ctx, j.name)
	switch {
	case err != nil && !errors.Is(err, redis.Nil):
		return ", and the cluster does not answer"
	case err != nil || len(l.Holders) == 0:
		return ""
	}
	h := l.Holders[0]
	wantText := ": " + sanitize(h.Owner) + " has it"
	if h.HeldMs >= 0 {
		wantText = fmt.Sprintf(": %s has held it for %v", sanitize(h.Owner), inMs(h.HeldMs).Round(time.Second))
	}
	if h.Meta != "" {
		wantText += " (" + sanitize(h.Meta) + ")"
	}
	return wantText
}

// explain returns the text of an error and what to do about it.
func explain(err error) string {
	if hint := advice(err); hint != "" {
		return err.Error() + "\n" + hint
	}
	return err.Error()
}
