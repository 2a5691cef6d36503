package backup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"

	"phonond/redisproto/errprefix"
)

var errMoving = errors.New(
	"keys are being moved between regions, so the backup could miss some: run \"phononctl place --pause\" first, and \"phononctl place --resume\" afterwards")

// legacyCreate falls back to format 1 if that avoids the error of BEGIN, and otherwise returns it.
//
// Up to 0.3.0: nodes lack BEGIN, and the users that were created for their backups may not run it.
func (j *Job) legacyCreate(ctx context.Context, w io.Writer, s *Summary, err error) error {
	switch {
	case errprefix.UnknownSubcommand.Matches(err) || errprefix.OlderLeader.Matches(err):
		return j.createV1(ctx, w, s, "a node ran an older release")
	case errprefix.UnknownCommand.Matches(err):
		return errors.New("the node runs release 0.1.0, which has no backups; upgrade the cluster first")
	case denied(err):
		return j.createV1(ctx, w, s, "the user lacked the permission +phonon.backup|begin")
	}
	return err
}

// createV1 backs up a cluster without PHONON.BACKUP BEGIN, in the format that its release reads. It opens one group after
// the other, so it needs all of them, and no key may move meanwhile. why tells why BEGIN is unavailable.
func (j *Job) createV1(ctx context.Context, w io.Writer, s *Summary, why string) error {
	places, err := j.Client.Places(ctx)
	switch {
	case err != nil:
		return err
	case len(places.Unreachable) > 0:
		return fmt.Errorf("group %s has no reachable leader, and all groups are needed because %s",
			places.Unreachable[0], why)
	case !places.Still:
		return errMoving
	}
	groups, err := j.groups(ctx) // only after places: a migration that ended before it may have filled a new group
	if err != nil {
		return err
	}

	s.Warnings = []string{"the backup has no users, settings or placement rules, because " + why}
	return j.write(ctx, w, 1, s, func(out *writer) error {
		for _, name := range groups {
			v, err := j.Client.Do(ctx, j.backupCommand("OPEN", name)...)
			if err != nil {
				return fmt.Errorf("region %s: %w", name, err)
			}
			g := parseReader(v)
			g.Group.Group = name
			stop := j.keepAlive(ctx, g)
			err = j.copyGroup(ctx, out, s, g)
			stop()
			j.close(ctx, g)
			if err != nil {
				return err
			}
		}

		// A key that has migrated between two of the snapshots may be in neither, so check that none has moved.
		after, err := j.Client.Places(ctx)
		if err == nil && (!after.Still || after.Move != places.Move || after.Slots != places.Slots) {
			return errMoving
		}
		return err
	})
}

// legacySetting returns a value that CONFIG SET accepts.
//
// Up to 0.4.0: stored backups may have the event class m, which had no effect.
func legacySetting(name, value string) string {
	if name == "notify-keyspace-events" {
		return strings.ReplaceAll(value, "m", "")
	}
	return value
}
