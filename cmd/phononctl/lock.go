package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"phonond/client"
	"phonond/cluster/shared/cli"
	"phonond/cmd/phononctl/supervisor"
)

// lockName is the only command that runs another command.
const lockName = "lock"

// lockDatabase describes --db for the commands that change a lock.
const lockDatabase = "database `NUMBER` of the lock (default 0)"

var lockHelp = topic{
	summary: "Run a command under a lock, or inspect one lock",
	about: "Wait for the lock NAME, run CMD, and release the lock when CMD exits. CMD receives the fencing " +
		"token in the environment variable PHONOND_LOCK_TOKEN.\n" +
		"The exit code is CMD's, or 123 if the lock was lost, 124 if it was not acquired in time, 125 if " +
		"phononctl failed, 126 if CMD cannot be executed, 127 if CMD does not exist.\n" +
		"The -- is optional, unless CMD contains -- or NAME is a verb such as release.",
	usage: []string{"lock NAME [flags] -- CMD [ARG ...]", "lock COMMAND"},
	examples: []string{
		"Wait for the lock, then run a job", "phononctl lock nightly -- ./backup.sh",
		"Skip the job if it is running elsewhere", "phononctl lock nightly --try -- ./backup.sh",
		"Run at most three at a time", "phononctl lock uploads --limit 3 -- ./upload.sh",
	},
}

func (a *app) lock() *cobra.Command {
	c := &cobra.Command{Use: "lock NAME -- CMD | info KEY | force KEY TOKEN | audit", Args: a.line.lockArgs}
	j := lockJob{app: a, lockFlags: newLockFlags(c.Flags())}
	c.RunE = a.untimed(func(ctx context.Context, _ []string) error {
		if err := j.check(a.line.names, a.line.child, a.line.dashes); err != nil {
			return exitCode{code: supervisor.ExitInternal, text: err.Error()}
		}
		j.name = a.line.names[0]
		j.child = a.line.child
		return j.run(ctx)
	})
	a.db.flag(c.Flags(), lockDatabase)
	c.ValidArgsFunction = func(_ *cobra.Command, words []string, _ string) ([]string, cobra.ShellCompDirective) {
		if len(words) > 0 { // CMD and its arguments are files
			return nil, cobra.ShellCompDirectiveDefault
		}
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
	c.AddCommand(a.lockInfo(), a.lockForce(), a.lockAudit())
	return withHelp(c, lockHelp)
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
	fs.IntVar(&f.limit, "limit", 0, "use a semaphore, and run only while it has fewer than `NUMBER` other holders")
	fs.BoolVar(&f.try, "try", false, "do not wait for the lock")
	timeVar(fs, &f.ttl, "ttl", 15*time.Second,
		"session TTL, from 1s to 24h: the lock is lost this long after this machine dies")
	timeVar(fs, &f.wait, "wait", 0, "maximum time to wait for the lock (default: no limit)")
	timeVar(fs, &f.delay, "delay", 0,
		"lock delay: how long the lock stays unavailable after its holder loses it (default: --kill-after + 1s)")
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
	if err := f.checkTimes(); err != nil {
		return err
	}
	if !f.given("delay") { // after a forced release, the command may run for another --kill-after
		f.delay = f.killAfter + noticeTime
	}
	return nil
}

// noticeTime is how long the supervisor may take to learn of a forced release, and to kill the command.
const noticeTime = time.Second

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
	default: // both flags are given: raise the TTL rather than fail
		f.ttl = max(f.ttl, 2*f.killAfter)
	}
	if f.ttl > client.MaxSessionTTL {
		return fmt.Errorf(
			"--kill-after %v is too long: the command must exit before the session expires, and the maximum TTL is %v",
			f.killAfter, client.MaxSessionTTL)
	}
	return nil
}

// run runs the command under the lock.
func (j *lockJob) run(ctx context.Context) error {
	job := supervisor.Job{
		Key:         j.name,
		Command:     j.child,
		KillAfter:   j.killAfter,
		HoldAtLeast: j.holdAtLeast,
		Warnings:    j.stderr,
		Open:        j.open,
	}
	err := job.Run(ctx)
	if exit, ok := errors.AsType[supervisor.Exit](err); ok {
		return exitCode{code: exit.Code, text: exit.Text}
	}
	return err
}

// lockSession is the [supervisor.Session] of a job.
type lockSession struct {
	*lockJob
	process *client.Process
}

// tryTimeout bounds how long --try waits for a reply. It is longer than a leader election.
const tryTimeout = 5 * time.Second

// open opens a session.
func (j *lockJob) open(ctx context.Context, onExpiry func(time.Time)) (supervisor.Session, error) {
	limit := j.timeout
	if j.try || j.wait > 0 {
		limit = min(limit, max(j.wait, tryTimeout))
	}
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()

	host, _ := os.Hostname()
	p, err := j.client.OpenProcess(ctx, client.ProcessOptions{
		TTL:  j.ttl,
		Name: fmt.Sprintf("%.200s:%d", host, os.Getppid()),
		Meta: fmt.Sprintf("%.4000s", "phononctl lock "+j.name+" -- "+withoutPasswords(strings.Join(j.child, " "))),
		OnJeopardy: func(inJeopardy bool) {
			var end time.Time
			if inJeopardy { // the client reports jeopardy (failing keep-alives) when half of the session's TTL is left
				end = time.Now().Add(j.ttl / 2)
			}
			onExpiry(end)
		},
	})
	if err != nil {
		return nil, j.requestError(err, limit)
	}
	return lockSession{lockJob: j, process: p}, nil
}

// Acquire waits for the lock, as long as the flags allow.
func (s lockSession) Acquire(ctx context.Context) (supervisor.Grant, error) {
	limit := s.wait
	if s.try {
		limit = tryTimeout
	}
	if limit > 0 {
		limited, cancel := context.WithTimeout(ctx, limit)
		defer cancel()
		ctx = limited
	}

	l, err := s.request(ctx)
	switch {
	case errors.Is(err, client.ErrNotAcquired):
		return nil, exitCode{code: supervisor.ExitTimeout, text: s.name + " is not free" + s.describeHolder()}
	case errors.Is(err, context.DeadlineExceeded) && !s.try:
		return nil, exitCode{
			code: supervisor.ExitTimeout,
			text: fmt.Sprintf("%s was not free within %v%s", cli.Sanitize(s.name), s.wait, s.describeHolder()),
		}
	case err != nil:
		return nil, s.requestError(err, limit)
	}
	return l, nil
}

// request asks for the lock or a permit, according to the flags.
func (s lockSession) request(ctx context.Context) (supervisor.Grant, error) {
	how := client.LockOptions{Shared: s.shared, Delay: s.delay, Meta: s.meta}
	switch permits := s.process.Semaphore(s.name, s.limit).WithMeta(s.meta); {
	case s.limit > 0 && s.try:
		return permits.TryAcquire(ctx, 1)
	case s.limit > 0:
		return permits.Acquire(ctx, 1)
	case s.try:
		return s.process.TryLock(ctx, s.name, how)
	}
	return s.process.Lock(ctx, s.name, how)
}

// describeHolder returns a suffix for the "not free" message that names the current holder, if known.
func (j *lockJob) describeHolder() string {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	l, err := j.client.Admin().Lock(ctx, j.name)
	switch {
	case err != nil && !errors.Is(err, redis.Nil):
		return ", and the cluster is unreachable"
	case err != nil:
		return ""
	case len(l.Holders) == 0:
		return ": its last holder has lost it, and the lock delay is still running"
	}
	h := l.Holders[0]
	text := ": " + cli.Sanitize(h.Owner) + " holds it"
	if h.HeldMs >= 0 {
		text = fmt.Sprintf(": %s has held it for %v", cli.Sanitize(h.Owner), inMs(h.HeldMs).Round(time.Second))
	}
	if h.Meta != "" {
		text += " (" + cli.Sanitize(h.Meta) + ")"
	}
	return text
}

// requestError converts the error of a failed request. After a timeout, it names the regions that have no
// leader.
func (j *lockJob) requestError(err error, within time.Duration) error {
	if !isUnavailable(err) && !errors.Is(err, context.DeadlineExceeded) {
		return exitCode{code: supervisor.ExitInternal, text: explain(err)}
	}

	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	regions, failed := j.client.Admin().Regions(ctx)
	if failed != nil {
		return exitCode{code: supervisor.ExitInternal, text: explain(failed)}
	}
	text := fmt.Sprintf("the command was not run: the cluster did not reply within %v", within)
	for _, r := range regions {
		if r.Leader == "" && !r.Witness {
			text += "; region " + cli.Sanitize(r.Name) + " has no leader"
		}
	}
	return exitCode{code: supervisor.ExitInternal, text: text}
}

func (lockSession) Release(l supervisor.Grant) error {
	var err error
	switch l := l.(type) {
	case *client.Lock:
		err = l.Unlock(context.Background())
	case *client.Permits:
		err = l.Release(context.Background())
	}
	if errors.Is(err, client.ErrLost) || errors.Is(err, client.ErrSessionLost) {
		return err
	}
	return nil // after any other error, closing the session releases the lock
}

// retryPause is the time between two attempts of ReleaseAfter.
const retryPause = 50 * time.Millisecond

// ReleaseAfter implements --hold-at-least: it keeps the lock held for the remaining time, even after this process
// exits. One transaction releases the lock and retakes it with a TTL and no session, so that no waiter gets in
// between. It uses SET NX, because LOCK.ACQUIRE would queue behind the waiters, and then LOCK.ACQUIRE as the
// same owner to attach META for operators.
func (s lockSession) ReleaseAfter(l supervisor.Grant, left time.Duration) error {
	until := time.Now().Add(left)
	ctx, cancel := context.WithTimeout(context.Background(), min(left, s.timeout))
	defer cancel()
	owner := fmt.Sprintf("%s/%d", s.process.Name(), l.Token()) // the owner name stays the same across retries
	for tries := 1; ; tries++ {
		ms := max(time.Until(until).Milliseconds(), 1)
		tx := s.client.Redis().TxPipeline()
		released := tx.Do(ctx, "LOCK.RELEASE", s.name, l.Token())
		tx.Do(ctx, "SET", s.name, owner, "PX", ms, "NX")
		meta := fmt.Sprintf("the command has exited: --hold-at-least %v", s.holdAtLeast)
		tx.Do(ctx, "LOCK.ACQUIRE", s.name, owner, ms, "META", meta)
		_, err := tx.Exec(ctx)
		err = client.Classify(err)
		switch {
		case tries == 1 && errors.Is(released.Err(), redis.Nil):
			// The token did not hold the lock. On a retry that proves nothing: an earlier try may have released it.
			return fmt.Errorf("%w: %s", client.ErrLost, cli.Sanitize(s.name))
		case !isUnavailable(err), ctx.Err() != nil:
			return nil
		}
		time.Sleep(retryPause)
	}
}

func (s lockSession) Close() { s.process.Close(context.Background()) }
