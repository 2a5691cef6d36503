package main

import (
	"context"
	"errors"
	"fmt"

	"phonond/cmd/backupconf"
	"phonond/cmd/phononctl/nightly"
)

// nightlyBackup implements "backup --nightly SETTINGS DIRECTORY".
func (a *app) nightlyBackup(ctx context.Context, settingsFile, dir string, partial bool) error {
	settings, err := backupconf.Read(settingsFile)
	if err != nil {
		return usageError{fmt.Errorf("--nightly: %w", err)}
	}
	if dir == "-" {
		return usageError{errors.New("--nightly writes to a directory, not to standard output")}
	}
	settings.Partial = settings.Partial || partial
	j := nightly.Job{Settings: settings, Client: a.client, Dir: dir, Output: a.stderr, Logf: func(format string, args ...any) {
		a.notify("phononctl: "+format, args...)
	}}
	switch r, err := j.Run(ctx); {
	case err != nil && ctx.Err() != nil:
		return errors.New("interrupted")
	case err != nil:
		return fmt.Errorf("backup failed: %w", err)
	case r.File == "":
		return nil
	default:
		defer a.warnAbout(r.Header)
		return a.out.summary(r.Summary)
	}
}
