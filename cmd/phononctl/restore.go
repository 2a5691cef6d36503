package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"phonond/cluster/shared/cli"
	"phonond/cmd/internal/infile"
	"phonond/cmd/phononctl/backup"
)

var restoreHelp = topic{
	summary: "Restore a backup",
	about: "Restore a backup into an empty cluster, or replace the existing keys. FILE may be gzipped, or - " +
		"for standard input. The exit code is 4 if the backup is partial or has no keys, or if a part of it is " +
		"skipped.",
	usage: []string{"restore FILE", "restore --replace [flags] FILE", "restore --cancel"},
	examples: []string{
		"Fill a new cluster", "phononctl restore monday.backup",
		"See what restoring one prefix would change",
		"phononctl restore --replace --prefix users: --dry-run monday.backup",
	},
}

func (a *app) restore() *cobra.Command {
	cancel := false
	keysOnly := false
	inPlace := replaceFlags{}
	c := &cobra.Command{
		Use:         "restore FILE | restore --replace FILE | restore --cancel",
		Args:        argCount(0, 1),
		Annotations: mutating,
	}
	c.Flags().BoolVar(&cancel, "cancel", false, "roll back a running or interrupted restore")
	c.Flags().BoolVar(&keysOnly, "keys-only", false, "do not restore users, settings and placement rules")
	c.Flags().BoolVar(&inPlace.wanted, "replace", false, "replace the cluster's existing keys with those in the backup")
	c.Flags().StringVar(&inPlace.prefix, "prefix", "", "with --replace: replace only keys that start with `TEXT`")
	c.Flags().BoolVar(&inPlace.users, "with-users", false,
		"restore users and cluster-wide settings even with --replace, or into the backup's own cluster")
	c.Flags().BoolVar(&inPlace.dryRun, "dry-run", false,
		"with --replace: only validate, and report what would be deleted and stored")
	c.Flags().StringVar(&inPlace.save, "save", "",
		"with --replace: new `FILE` in which to back up the existing keys first, or none (default: a file in the "+
			"current directory)")

	c.RunE = a.untimed(func(ctx context.Context, args []string) error {
		ctx, stop := interruptible(ctx)
		defer stop()
		if c.Flags().Changed("prefix") && inPlace.prefix == "" { // an empty --prefix is probably an unset shell variable
			return usageError{errors.New("--prefix is empty, so nothing was done: omit it to restore all keys")}
		}
		wrongArgs := cancel != (len(args) == 0)
		cancelWithOptions := cancel && (inPlace.wanted || keysOnly || inPlace.users)
		// Of the flags in inPlace, only --with-users is allowed without --replace.
		lacksReplace := !inPlace.wanted && inPlace != (replaceFlags{users: inPlace.users})
		contradictory := keysOnly && inPlace.users
		if wrongArgs || cancelWithOptions || lacksReplace || contradictory {
			return usageOf(c, args)
		}

		switch {
		case cancel:
			_, err := a.client.Do(ctx, "PHONON.RESTORE", "CANCEL")
			return err
		case inPlace.wanted:
			return a.replaceKeys(ctx, args[0], inPlace)
		}
		return a.restoreBackup(ctx, args[0], keysOnly, inPlace.users)
	})
	return withHelp(c, restoreHelp)
}

func (a *app) restoreBackup(ctx context.Context, name string, keysOnly, withUsers bool) error {
	in, err := infile.Open(ctx, name, a.stdin)
	if err != nil {
		return err
	}
	defer in.Close()

	j, done := a.job()
	j.KeysOnly = keysOnly
	j.WithUsers = withUsers
	r, begun, err := j.Restore(ctx, in)
	done()
	if err != nil {
		switch {
		case ctx.Err() != nil:
			err = errors.New("interrupted before the backup was restored")
		case errors.Is(err, backup.ErrFile) || errors.Is(err, backup.ErrVersion):
			err = fileError(in.Name(), err)
		}
		if begun { // do not wrap err, or app.report would add advice such as "Nothing was done", which is wrong here
			return fmt.Errorf("%v\nThe cluster rejects clients until the restore completes. Run the same command again to start over, or run \"phononctl restore --cancel\"",
				err)
		}
		return err
	}

	defer a.adviseOnMirrors(ctx)
	err = a.out.view(r, nil, func() [][]string {
		took := inMs(r.TookMs).Round(time.Second / 10)
		rows := [][]string{{"restored", fmt.Sprintf("%s in %v", plural(r.Restored, "key"), took)}}
		if n := r.Applied.MetadataCounts; n != (backup.MetadataCounts{}) {
			counts := fmt.Sprintf("%s, %s, %s",
				plural(n.Users, "user"), plural(n.Settings, "setting"), plural(n.Rules, "placement rule"))
			rows = append(rows, []string{"with", counts})
		}
		if expired := r.Keys() - r.Restored; expired > 0 && !r.Empty() {
			rows = append(rows, []string{"expired since the backup", plural(expired, "key")})
		}
		for _, g := range r.Groups {
			rows = append(rows, []string{"as of", formatTime(g.TimeMs) + " in region " + g.Group.Group})
		}
		return rows
	})
	skipped := a.reportSkipped(r.Applied)
	return cmp.Or(err, a.reportGaps(r.Header), reportEmpty(r.Summary), skipped)
}

// reportEmpty returns an error for a backup without keys. After a loss, the newest nightly backup is often one.
func reportEmpty(s backup.Summary) error {
	if !s.Empty() || s.Undo {
		return nil
	}
	return partly("the backup has no keys: %s\nIf you expected keys, start no clients yet, and restore a backup from "+
		"before the loss. After a rebuild, that has the old cluster's id", s.Source())
}

// replaceFlags holds the flags of an in-place restore.
type replaceFlags struct {
	wanted, dryRun, users bool
	prefix, save          string
}

// replaceKeys restores a backup in place.
func (a *app) replaceKeys(ctx context.Context, name string, o replaceFlags) error {
	in, err := infile.Open(ctx, name, a.stdin)
	if err != nil {
		return err
	}
	defer in.Close()
	if err := o.checkSaveIsNotSource(in); err != nil {
		return err
	}
	if err := a.checkSaveIsNew(ctx, o); err != nil {
		return err
	}
	if err := o.writable(); err != nil {
		return fmt.Errorf("the cluster is unchanged: %w", err)
	}
	if o.save == "" {
		o.save = "before-restore-" + time.Now().UTC().Format("20060102T150405.000Z") + ".backup"
	}

	saved := false
	j, done := a.job()
	j.WithUsers = o.users
	j.RefuseEmpty = true
	r, pending, err := j.Replace(ctx, in, o.prefix, o.dryRun, func(write func(io.Writer) error) error {
		if o.save == "none" {
			return nil
		}
		// Check again that the --save file does not exist: the first check may have been long ago.
		err := o.checkSaveAbsent()
		if err == nil {
			err = backup.WriteFile(o.save, write)
		}
		saved = err == nil
		return err
	})
	done()

	if saved {
		r.Saved = o.save
		a.notify("phononctl: saved the previous keys to %s", o.save)
	}
	if pending && o.users && r.Applied == nil {
		a.notify("phononctl: users and settings were not restored")
	}

	switch {
	case err == nil:
		if !o.dryRun && o.prefix == "" {
			defer a.adviseOnMirrors(ctx)
		}
		return a.replaced(r, o)
	case errors.Is(err, backup.ErrRecovered):
		return err
	case errors.Is(err, backup.ErrUsers):
		return partly("%v\nRun the restore again", err)
	case errors.Is(err, backup.ErrCommitted):
		return fmt.Errorf("%v\nThe cluster will complete the restore; phononctl status shows when it is done%s",
			err, o.undo(saved))
	case errors.Is(err, backup.ErrRolledBack):
		return fmt.Errorf("%w: this command has changed nothing", err)
	case ctx.Err() != nil:
		err = errors.New("interrupted")
	case errors.Is(err, backup.ErrFile) || errors.Is(err, backup.ErrVersion):
		err = fileError(in.Name(), err)
	}
	if pending {
		return fmt.Errorf("%v\nIt is unknown whether the restore committed. The cluster will replace either all of the keys or none; phononctl status shows when it is done%s",
			err, o.undo(saved))
	}
	return unchanged(ctx, j, err)
}

// undo returns the command that restores the saved keys, as a suffix for an error message.
func (o replaceFlags) undo(saved bool) string {
	if !saved {
		return ""
	}
	command := "phononctl restore --replace "
	if o.prefix != "" {
		command += "--prefix " + cli.ShellQuote(o.prefix) + " "
	}
	return ". To undo it afterwards: " + command + o.save
}

// checkSaveIsNotSource returns an error if --save names the backup being restored.
func (o replaceFlags) checkSaveIsNotSource(in *infile.File) error {
	target, err := os.Stat(o.save) // Stat follows symbolic links
	if o.save == "none" || err != nil || !in.SameFile(target) {
		return nil
	}
	return fmt.Errorf("--save: %s is the backup being restored, so nothing was done: name a new file", o.save)
}

// writable returns an error if the --save file cannot be created.
func (o replaceFlags) writable() error {
	if o.save == "none" {
		return nil
	}
	f, err := os.CreateTemp(filepath.Dir(o.save), ".phononctl-*")
	if err != nil {
		return fmt.Errorf("--save: cannot create a file in the directory %s: %w", filepath.Dir(o.save), errors.Unwrap(err))
	}
	return errors.Join(f.Close(), os.Remove(f.Name()))
}

// checkSaveAbsent returns an error if the --save file exists, because it may be the only good backup.
func (o replaceFlags) checkSaveAbsent() error {
	if _, err := os.Stat(o.save); err != nil || o.save == "none" {
		return nil
	}
	return fmt.Errorf("--save: %s already exists, and may be a backup that is still needed: name a new file", o.save)
}

// checkSaveIsNew returns an error if the --save file exists before the restore starts. The exception is the
// rerun of a restore that an earlier release left unfinished, which keeps the file as it is.
func (a *app) checkSaveIsNew(ctx context.Context, o replaceFlags) error {
	err := o.checkSaveAbsent()
	if err == nil {
		return nil
	}
	s, failed := (&backup.Job{Client: backup.ClientOf(a.client)}).State(ctx)
	switch {
	case failed != nil:
		return failed
	case s.Partial():
		return nil
	}
	return err
}

// unchanged returns the error for a restore that changed nothing, noting any restore that is still in progress.
func unchanged(ctx context.Context, j *backup.Job, err error) error {
	s, failed := j.StateAfter(ctx)
	switch {
	case failed != nil:
		return fmt.Errorf("this command has changed nothing: %w", err) // wrap err, so that app.report adds its advice
	case s.ID != "":
		return fmt.Errorf("%v\nThis command has changed nothing, but %s", err, s.Advice)
	}
	// Do not wrap err: app.report's advice for an unknown outcome would be wrong.
	return fmt.Errorf("the cluster is unchanged: %v", err)
}

var replacedTable = table{
	{name: "REGION"},
	{name: "DATABASE"},
	{name: "DELETED"},
	{name: "STORED"},
}

var toReplaceTable = table{
	{name: "REGION"},
	{name: "DATABASE"},
	{name: "TO DELETE"},
	{name: "TO STORE"},
}

// replaced prints the result of an in-place restore.
func (a *app) replaced(r backup.Replacement, o replaceFlags) error {
	t := replacedTable
	if o.dryRun {
		t = toReplaceTable
	}
	err := a.out.view(r, t, func() (rows [][]string) {
		for _, p := range r.Places {
			rows = append(rows, []string{
				p.Region,
				strconv.Itoa(p.Database),
				strconv.Itoa(p.Deleted),
				strconv.Itoa(p.Stored),
			})
		}
		return rows
	})
	if err != nil {
		return err
	}

	if !a.out.json {
		a.describeReplacement(r, o)
	}
	if r.Applied != nil {
		err = cmp.Or(a.reportSkipped(*r.Applied), a.reportGaps(r.Summary.Header))
	}
	if len(r.Unconfirmed) > 0 {
		a.notify("phononctl: node %s has not confirmed the restored functions, and may run the old ones until it is back",
			strings.Join(r.Unconfirmed, ", "))
		err = cmp.Or(err, partly("before you start the programs, stop that node, "+
			"or wait until \"phononctl status\" shows that it is up"))
	}
	inUse := slices.DeleteFunc(slices.Clone(r.Skipped), func(name string) bool {
		return slices.Contains(r.Aggregators, name)
	})
	if n := len(inUse); n > 0 {
		return partly("resources not restored because they are in use: %d, such as %q (-o json lists all). "+
			"To restore them, stop their workers and restore again", n, inUse[:min(n, 5)])
	}
	return cmp.Or(reportEmpty(r.Summary), err)
}

// describeReplacement tells what an in-place restore has done besides replacing keys, and what it leaves by design.
func (a *app) describeReplacement(r backup.Replacement, o replaceFlags) {
	if r.Applied != nil {
		a.notify("phononctl: restored %s and %s", plural(r.Applied.Users, "user"), plural(r.Applied.Settings, "setting"))
	} else if n := r.Summary.Users; n > 0 && !o.users && o.prefix == "" {
		a.notify("phononctl: the backup has %s, which only --with-users restores", plural(n, "user"))
	}
	if r.Kept > 0 {
		a.notify("phononctl: held locks, referenced resources and aggregators left unchanged: %d", r.Kept)
	}
	if n := len(r.Aggregators); n > 0 {
		a.notify("phononctl: aggregators not restored because the cluster already has them: %d, such as %q. "+
			"They keep their rows and positions, so you usually need to do nothing. To restore one anyway, "+
			"let its workers store its records, stop them, delete it with AGG.FORGET, and restore again. "+
			"Without a guard, its events can then count twice", n, r.Aggregators[:min(n, 5)])
	}
}
