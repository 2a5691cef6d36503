package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"phonond/cmd/internal/infile"
	"phonond/cmd/phononctl/backup"
)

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
	return c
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

	defer a.warnAbout(r.Header)
	defer a.listSkipped(r.Applied)
	return a.out.view(r, nil, func() [][]string {
		took := inMs(r.TookMs).Round(time.Second / 10)
		rows := [][]string{{"restored", fmt.Sprintf("%s in %v", plural(r.Restored, "key"), took)}}
		if n := r.Applied.MetadataCounts; n != (backup.MetadataCounts{}) {
			counts := fmt.Sprintf("%s, %s, %s",
				plural(n.Users, "user"), plural(n.Settings, "setting"), plural(n.Rules, "placement rule"))
			rows = append(rows, []string{"with", counts})
		}
		if expired := r.Keys() - r.Restored; expired > 0 {
			rows = append(rows, []string{"expired since the backup", plural(expired, "key")})
		}
		for _, g := range r.Groups {
			rows = append(rows, []string{"as of", formatTime(g.TimeMs) + " in region " + g.Group.Group})
		}
		return rows
	})
}
