package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"path/filepath"
	"strconv"
	"syscall"

	"github.com/spf13/cobra"

	"phonond/cmd/internal/infile"
	"phonond/cmd/internal/transfer"
	"phonond/cmd/phononctl/backup"
	"phonond/cmd/phononctl/backup/nightly"
)

var backupHelp = topic{
	summary: "Back up the cluster to a file, or verify a backup",
	about: "Back up the whole cluster to a file, or to standard output if FILE is -. It does not replace a backup " +
		"of another cluster, or one with keys that a partial backup omits. The exit code is 4 for a partial backup, " +
		"and for one without the users.",
	usage: []string{"backup FILE", "backup --nightly FILE DIRECTORY", "backup COMMAND"},
	examples: []string{
		"Write a backup", "phononctl backup monday.backup",
		"Compress it on the way", "phononctl backup - | gzip > monday.backup.gz",
	},
}

var backupVerifyHelp = topic{
	summary:  "Verify a backup and show its contents",
	examples: []string{"Check a backup; this needs no cluster", "phononctl backup verify monday.backup"},
}

func (a *app) backup() *cobra.Command {
	c := &cobra.Command{Use: "backup FILE | backup verify FILE", Args: argCount(1, 1)}
	partial := c.Flags().Bool("partial", false, "omit the keys of unavailable groups instead of failing")
	nightly := c.Flags().String("nightly", "",
		"run the nightly job with the settings in `FILE`: take a lock, write to a directory, upload, and retry")
	c.RunE = a.untimed(func(ctx context.Context, args []string) error {
		ctx, stop := interruptible(ctx)
		defer stop()
		if c.Flags().Changed("nightly") {
			return a.nightlyBackup(ctx, *nightly, args[0], *partial)
		}
		return a.makeBackup(ctx, args[0], *partial)
	})

	verify := &cobra.Command{Use: "verify FILE", Args: argCount(1, 1)}
	verify.RunE = a.untimed(func(ctx context.Context, args []string) error {
		in, err := infile.Open(ctx, args[0], a.stdin)
		if err != nil {
			return err
		}
		defer in.Close()
		j, done := a.job()
		s, err := j.Verify(ctx, in.Once())
		done()
		if err != nil {
			return fileError(in.Name(), err)
		}
		if err := a.out.summary(s); err != nil {
			return err
		}
		if !a.out.json {
			a.notify("phononctl: %s is intact", in.Name())
		}
		return cmp.Or(a.reportGaps(s.Header), checkHasUsers(s.Header))
	})
	c.AddCommand(withHelp(verify, backupVerifyHelp))
	return withHelp(c, backupHelp)
}

// interruptible returns a context that is canceled by the first SIGINT, SIGTERM or SIGHUP. A second signal
// kills phononctl.
func interruptible(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, stop := signal.NotifyContext(ctx, os.Interrupt, syscall.SIGTERM, syscall.SIGHUP)
	context.AfterFunc(ctx, stop)
	return ctx, stop
}

// job returns a job whose progress is shown until done is called.
func (a *app) job() (j *backup.Job, done func()) {
	j = &backup.Job{Client: backup.ClientOf(a.client)}
	return j, newProgress(a.stderr).follow(func() transfer.Progress { return transfer.Progress(j.Progress()) })
}

// fileError adds the file name to err, and advice if the backup is corrupt.
func fileError(name string, err error) error {
	if errors.Is(err, backup.ErrFile) {
		return fmt.Errorf("%s: %w\nUse another copy of this backup, or an older backup", name, err)
	}
	return fmt.Errorf("%s: %w", name, err)
}

func (a *app) makeBackup(ctx context.Context, name string, partial bool) error {
	j, done := a.job()
	j.Partial = partial
	var s backup.Summary
	var err error
	if name == "-" {
		if isTerminal(a.stdout) {
			done()
			return usageError{errors.New("will not write a binary backup to a terminal: name a file, or pipe the output")}
		}
		signal.Ignore(syscall.SIGPIPE) // SIGPIPE would kill phononctl without an error message
		s, err = j.Create(ctx, a.stdout)
		if errors.Is(err, syscall.EPIPE) {
			err = errors.New("write to stdout: broken pipe")
		}
	} else {
		j.Accept = func(h backup.Header) error { return backup.CheckOverwrite(name, h) }
		err = backup.WriteFile(name, func(w io.Writer) (err error) {
			if s, err = j.Create(ctx, w); err != nil {
				return err
			}
			if err := j.Accept(s.Header); err != nil { // another backup may have written the file meanwhile
				return err
			}
			kept, err := backup.KeepPredecessor(name, s.Header)
			if kept != "" && err == nil {
				a.notify("phononctl: %s was a backup of the cluster before a restore, and is kept as %s", name, kept)
			}
			return err
		})
	}
	done()

	switch {
	case err != nil && ctx.Err() != nil:
		return errors.New("interrupted: no backup was written")
	case errors.Is(err, backup.ErrUnavailable):
		return fmt.Errorf("backup failed: %w\nSee \"phononctl status\". To back up the other groups, add --partial, "+
			"and name a new file", err)
	case err != nil:
		return fmt.Errorf("backup failed: %w", err)
	}

	if err := j.Done(context.WithoutCancel(ctx), s); err != nil {
		a.notify("phononctl: the backup is complete, but recording its time in the cluster failed: %v", err)
	}
	out := a.out
	if name == "-" {
		out = newPrinter(a.stderr, a.format)
	}
	return cmp.Or(out.summary(s), a.reportGaps(s.Header), checkHasUsers(s.Header))
}

// checkHasUsers returns an error for a backup without the users. Nobody reads the warnings of a job that succeeds.
func checkHasUsers(h backup.Header) error {
	if h.LacksUsers() {
		return partly("the backup has the keys, but not the users: make one as a user with the permission +acl|list")
	}
	return nil
}

// reportGaps prints a backup's warnings, and returns an error if it is partial.
func (a *app) reportGaps(h backup.Header) error {
	for _, w := range h.Warnings {
		a.notify("phononctl: warning: %s", w)
	}
	if len(h.Missing) > 0 {
		return partly("the backup is partial: it lacks %s", h.Lacks())
	}
	return nil
}

// reportSkipped tells which users, settings and rules a restore has skipped, and returns an error if there are any.
func (a *app) reportSkipped(applied backup.Applied) error {
	for _, s := range applied.Skipped {
		a.notify("phononctl: skipped %s %q: %s", s.Kind, s.Name, s.Reason)
	}
	if len(applied.Skipped) > 0 {
		return partly("the keys are restored, but not all users, settings and rules: see above")
	}
	return nil
}

var backupTable = table{
	{name: "REGION"},
	{name: "KEYS"},
	{name: "LOCKS", importance: medium},
	{name: "SEMAPHORES", importance: low},
	{name: "REFERENCES", importance: low},
	{name: "AS OF", importance: high},
}

// summary prints the contents of a backup.
func (p printer) summary(s backup.Summary) error {
	return p.view(s, backupTable, func() (rows [][]string) {
		for _, g := range s.Groups {
			rows = append(rows, []string{
				g.Group.Group,
				strconv.Itoa(g.Keys),
				strconv.Itoa(g.Locks),
				strconv.Itoa(g.Semaphores),
				strconv.Itoa(g.References),
				formatTime(g.TimeMs),
			})
		}
		return rows
	})
}

// nightlyBackup implements "backup --nightly SETTINGS DIRECTORY".
func (a *app) nightlyBackup(ctx context.Context, settingsFile, dir string, partial bool) error {
	settings, err := nightly.ReadSettings(settingsFile)
	if err != nil {
		nightly.RecordFailure(ctx, a.client, err)
		return usageError{fmt.Errorf("--nightly: %w", err)}
	}
	if dir == "-" {
		return usageError{errors.New("--nightly writes to a directory, not to standard output")}
	}
	if settings.Enabled {
		if err := a.checkNodeIsMember(ctx, filepath.Dir(settingsFile)); err != nil {
			return err
		}
	}
	settings.Partial = settings.Partial || partial
	j := nightly.Job{
		Settings: settings,
		Client:   nightly.ClientOf(a.client),
		Dir:      dir,
		Output:   a.stderr,
		Logf: func(format string, args ...any) {
			a.notify("phononctl: "+format, args...)
		},
	}
	r, err := j.Run(ctx)
	switch {
	case err != nil && ctx.Err() != nil:
		return errors.New("interrupted")
	case errors.Is(err, nightly.ErrPartial):
		return partly("%v", err)
	case err != nil:
		return fmt.Errorf("backup failed: %w", err)
	case r.File == "":
		return nil
	default:
		return cmp.Or(a.out.summary(r.Summary), a.reportGaps(r.Header))
	}
}
