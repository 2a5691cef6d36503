package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"path/filepath"
	"strconv"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"phonond/cmd/phononctl/backup"
	"phonond/cmd/phononctl/transfer"
)

func (a *app) backup() *cobra.Command {
	c := &cobra.Command{Use: "backup FILE | backup verify FILE", Short: "write a backup of the whole cluster to a file, or to standard output for -", Args: argCount(1, 1)}
	c.RunE = a.untimed(func(ctx context.Context, args []string) error {
		ctx, stop := interruptible(ctx)
		defer stop()
		return a.makeBackup(ctx, args[0])
	})
	verify := &cobra.Command{Use: "verify FILE", Short: "read a backup as a restore does, and show what it contains", Args: argCount(1, 1)}
	verify.RunE = a.untimed(func(ctx context.Context, args []string) error {
		in, err := openBackup(args[0])
		if err != nil {
			return err
		}
		defer in.Close()
		j, done := a.job()
		s, err := j.Verify(ctx, in)
		done()
		if err != nil {
			return fileError(args[0], err)
		}
		return a.out.summary(s)
	})
	c.AddCommand(verify)
	return c
}

// interruptible returns a context that the first ctrl-C, SIGTERM or closed terminal ends. The second one ends
// phononctl at once.
func interruptible(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, stop := signal.NotifyContext(ctx, os.Interrupt, syscall.SIGTERM, syscall.SIGHUP)
	context.AfterFunc(ctx, stop)
	return ctx, stop
}

// job returns a job whose progress is shown until done is called.
func (a *app) job() (j *backup.Job, done func()) {
	j = &backup.Job{Client: a.client}
	return j, newProgress(a.stderr).follow(func() transfer.Progress { return transfer.Progress(j.Progress()) })
}

func openBackup(name string) (*os.File, error) {
	info, err := os.Stat(name) // before it is opened, because opening a pipe waits for its writer
	switch {
	case name == "-" && err != nil:
		return nil, errors.New("a backup cannot come from standard input, because it is read twice: store it in a file first")
	case err != nil:
		return nil, err
	case info.IsDir():
		return nil, fmt.Errorf("%s is a directory: name a file in it", name)
	case !info.Mode().IsRegular():
		return nil, fmt.Errorf("%s is not a file: a backup is read twice, so store it in a file first", name)
	}
	return os.Open(name)
}

// fileError says what to do if a file is not usable.
func fileError(name string, err error) error {
	if errors.Is(err, backup.ErrFile) {
		return fmt.Errorf("%s: %w\nTake another copy of this backup, or an older one", name, err)
	}
	return fmt.Errorf("%s: %w", name, err)
}

func (a *app) makeBackup(ctx context.Context, name string) error {
	j, done := a.job()
	var s backup.Summary
	var err error
	if name == "-" {
		if isTerminal(a.stdout) {
			done()
			return usageError{errors.New("a backup has no text for a terminal: name a file, or send it to another program")}
		}
		signal.Ignore(syscall.SIGPIPE) // it would end phononctl without a word
		if s, err = j.Create(ctx, a.stdout); errors.Is(err, syscall.EPIPE) {
			err = errors.New("the program that reads it has ended too early")
		}
	} else {
		err = replaceFile(name, func(w io.Writer) (err error) {
			s, err = j.Create(ctx, w)
			return err
		})
	}
	done()
	switch {
	case err != nil && ctx.Err() != nil:
		return errors.New("interrupted: there is no new backup")
	case err != nil:
		return fmt.Errorf("there is no new backup: %w", err)
	}
	if err := j.Done(context.WithoutCancel(ctx), s); err != nil {
		fmt.Fprintf(a.stderr, "phononctl: the backup is complete, but the cluster could not note its time: %v\n", err)
	}
	if name == "-" {
		return printer{a.stderr, a.out.json}.summary(s)
	}
	return a.out.summary(s)
}

// replaceFile writes a file. An older file of that name is replaced only when all of the new one is on the disk.
func replaceFile(name string, write func(io.Writer) error) (err error) {
	switch info, err := os.Stat(name); {
	case name == "":
		return errors.New("the name of the file is empty")
	case err != nil: // most likely there is none
	case info.IsDir():
		return fmt.Errorf("%s is a directory: name a file in it", name)
	case !info.Mode().IsRegular(): // the new file would take the place of a device such as /dev/null
		return fmt.Errorf("%s is not a file: to send a backup there, use - and redirect standard output", name)
	default:
		if name, err = filepath.EvalSymlinks(name); err != nil { // a link stays a link
			return err
		}
	}
	dir := filepath.Dir(name)
	f, err := os.CreateTemp(dir, filepath.Base(name)+".part-*") // only the owner may read it
	if err != nil {
		return fmt.Errorf("no file can be made in the directory %s: %w", dir, errors.Unwrap(err))
	}
	defer func() {
		if err != nil {
			os.Remove(f.Name())
		}
	}()
	if err := errors.Join(write(f), f.Sync(), f.Close()); err != nil {
		return err
	}
	return os.Rename(f.Name(), name)
}

func formatTime(ms int64) string { return time.UnixMilli(ms).UTC().Format("2006-01-02 15:04:05 UTC") }

// summary writes what a backup contains.
func (p printer) summary(s backup.Summary) error {
	return p.view(s, []string{"REGION", "KEYS", "LOCKS", "SEMAPHORES", "REFERENCES", "AS OF"}, func() (rows [][]string) {
		for _, g := range s.Groups {
			rows = append(rows, []string{g.Group.Group, strconv.Itoa(g.Keys), strconv.Itoa(g.Locks), strconv.Itoa(g.Semaphores), strconv.Itoa(g.References), formatTime(g.TimeMs)})
		}
		return rows
	})
}

func (a *app) restore() *cobra.Command {
	cancel, inPlace := false, replaceFlags{}
	c := &cobra.Command{Use: "restore FILE | restore --replace FILE | restore --cancel", Short: "load a backup into an empty cluster, or in place of the keys", Args: argCount(0, 1), Annotations: mutating}
	c.Flags().BoolVar(&cancel, "cancel", false, "roll back a restore that is under way, or was interrupted")
	c.Flags().BoolVar(&inPlace.wanted, "replace", false, "delete the keys that the cluster has, and load those of the backup in their place")
	c.Flags().StringVar(&inPlace.prefix, "prefix", "", "with --replace: do that only for keys that begin with this `TEXT`")
	c.Flags().BoolVar(&inPlace.dryRun, "dry-run", false, "with --replace: change nothing, only check, and report what would be deleted and stored")
	c.Flags().StringVar(&inPlace.save, "save", "", "with --replace: new `FILE` for a backup of what the cluster has before, or none; default: one in this directory")
	c.RunE = a.untimed(func(ctx context.Context, args []string) error {
		ctx, stop := interruptible(ctx)
		defer stop()
		if c.Flags().Changed("prefix") && inPlace.prefix == "" { // such as from a variable that is not set
			return usageError{errors.New("--prefix is empty, and nothing was done: leave it out to restore all keys")}
		}
		if cancel != (len(args) == 0) || cancel && inPlace.wanted || !inPlace.wanted && inPlace != (replaceFlags{}) {
			return usageOf(c, args)
		}
		switch {
		case cancel:
			_, err := a.client.Do(ctx, "PHONON.RESTORE", "CANCEL")
			return err
		case inPlace.wanted:
			return a.replaceKeys(ctx, args[0], inPlace)
		}
		return a.restoreBackup(ctx, args[0])
	})
	return c
}

func (a *app) restoreBackup(ctx context.Context, name string) error {
	in, err := openBackup(name)
	if err != nil {
		return err
	}
	defer in.Close()
	j, done := a.job()
	r, begun, err := j.Restore(ctx, in)
	done()
	if err != nil {
		switch {
		case ctx.Err() != nil:
			err = errors.New("interrupted before the backup was restored")
		case errors.Is(err, backup.ErrFile) || errors.Is(err, backup.ErrVersion):
			err = fileError(name, err)
		}
		if begun { // without %w: main would add its advice for err, such as "Nothing was done", which is wrong here
			return fmt.Errorf("%v\nThe cluster rejects clients until the backup is restored. Run the same command again, which begins anew, or \"phononctl restore --cancel\"", err)
		}
		return err
	}
	return a.out.view(r, nil, func() [][]string {
		rows := [][]string{{"restored", fmt.Sprintf("%s in %v", plural(r.Restored, "key"), inMs(r.TookMs).Round(time.Second/10))}}
		if expired := r.Keys() - r.Restored; expired > 0 {
			rows = append(rows, []string{"expired since", plural(expired, "key")})
		}
		for _, g := range r.Groups {
			rows = append(rows, []string{"as of", formatTime(g.TimeMs) + " in region " + g.Group.Group})
		}
		return rows
	})
}
