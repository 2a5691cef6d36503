package mirrortoredis

import (
	"errors"

	"phonond/fsm"
	"phonond/fsm/changefeed"
)

// An in-place restore deletes keys and stores them again over many log entries. Clients cannot see the states in
// between, and neither must the target's readers. So the writer replaces these changes by a sweep, and sweeps
// wait for the end of the restore. Changes to other keys are copied meanwhile.

// errRestoring is returned when a sweep must wait for an in-place restore.
var errRestoring = errors.New("a restore is replacing keys")

// replacing reports whether an in-place restore is replacing the group's keys.
func replacing(m fsm.State) bool { return m.Restoring().Phase == fsm.RestoreApplying }

// postpone leaves a change to a sweep if a restore is replacing its key, and reports whether it did.
func (c *copier) postpone(m fsm.State, ch *changefeed.Change) bool {
	if ch.All || !replacing(m) || !fsm.RestoreCovers(m.Restoring().Prefix, ch.Key) {
		return false
	}
	from := positionBefore(ch)
	c.addSweep(sweep{db: ch.DB, from: from, newerThan: from.version, extras: findExtras()})
	return true
}

// viewComplete is like [Source.View], but returns errRestoring instead of a state that lacks keys.
func (c *copier) viewComplete(f func(fsm.State)) (err error) {
	c.source.View(func(m fsm.State) {
		if replacing(m) {
			err = errRestoring
			return
		}
		f(m)
	})
	return err
}
