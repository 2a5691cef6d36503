package backup

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"phonond/cluster/internal/control/metadata"
)

const (
	// inPlaceSetting holds an encoded [inPlaceRestore], or "" if there is none.
	inPlaceSetting = metadata.InPlaceRestoreSetting
	// committedSetting holds the id of the last committed in-place restore, to answer retries after it has
	// finished.
	committedSetting = "restore-committed"
	// abortedSetting holds the id of the last in-place restore that was rolled back or superseded. A delayed OPEN must
	// not revive it: its client would commit it without the blocks that the groups have dropped.
	abortedSetting = "restore-aborted"
	// doubtfulSetting holds the id of the last in-place restore that a group's recovery may have undone.
	doubtfulSetting = "restore-doubtful"
)

// Lease is how long an uncommitted in-place restore survives without a renewal by its client.
const Lease = 30 * time.Second

// These limits keep the encoded restore within the 4096 bytes allowed for a setting.
const (
	maxPrefix = 1000
	maxID     = 32
)

// Step is the progress of an in-place restore.
type Step string

const (
	stepStaging   Step = "staging"   // the groups are receiving the backup
	stepFenced    Step = "fenced"    // the groups reject commands on keys with the restored prefix
	stepCommitted Step = "committed" // the groups are replacing the keys with the restored prefix
)

// inPlaceRestore is the state of an in-place restore. The system group decides whether it commits, and the data
// groups follow that decision.
type inPlaceRestore struct {
	Step     Step // "" if there is no restore
	ID       string
	Renewals uint64 // number of lease renewals
	Recovery uint64 // the result of lastRecovery at the start, to detect later recoveries
	Prefix   string
}

// errEnded is returned for a step of a restore that was cancelled or superseded. phononctl matches on its first
// words.
var errEnded = errors.New("this restore has ended: it was cancelled or superseded by another restore")

// inPlaceOf decodes the in-place restore in settings.
func inPlaceOf(settings map[string]string) inPlaceRestore {
	return parseInPlace(settings[inPlaceSetting])
}

// store makes r the in-place restore in settings.
func (r inPlaceRestore) store(settings map[string]string) {
	settings[inPlaceSetting] = r.String()
}

// String returns the stored form, which nodes of other releases read too: the fields in order, as in
//
//	fenced ABC 7 3 "user:"
func (r inPlaceRestore) String() string {
	return fmt.Sprintf("%s %s %d %d %s", r.Step, r.ID, r.Renewals, r.Recovery, strconv.QuoteToASCII(r.Prefix))
}

// parseInPlace is the inverse of [inPlaceRestore.String]. It ignores anything after the prefix, and returns the zero
// value for an empty text.
func parseInPlace(text string) inPlaceRestore {
	if text == "" {
		return inPlaceRestore{}
	}
	step, rest, _ := strings.Cut(text, " ")
	id, rest, _ := strings.Cut(rest, " ")
	renewals, rest, _ := strings.Cut(rest, " ")
	recovery, rest, _ := strings.Cut(rest, " ")

	// The conversions cannot fail, because only store writes the setting.
	r := inPlaceRestore{Step: Step(step), ID: id}
	r.Renewals, _ = strconv.ParseUint(renewals, 10, 64)
	r.Recovery, _ = strconv.ParseUint(recovery, 10, 64)
	quoted, _ := strconv.QuotedPrefix(rest)
	r.Prefix, _ = strconv.Unquote(quoted)
	return r
}

// validRestoreID reports whether id fits into the stored form as one word.
func validRestoreID(id string) bool {
	forbidden := func(c rune) bool { return c <= ' ' || c > '~' }
	return id != "" && len(id) <= maxID && !strings.ContainsFunc(id, forbidden)
}

// Outdated reports whether any group was recovered since the restore started. That group may have lost any part
// of the restore.
func (r inPlaceRestore) Outdated(recovery uint64) bool { return r.ID != "" && r.Recovery != recovery }

// parseRestoreID returns the id in a command argument, which is either a bare id or an encoded restore.
func parseRestoreID(arg string) string {
	if words := strings.SplitN(arg, " ", 3); len(words) == 3 {
		return words[1]
	}
	return arg
}

// startInPlace records a new in-place restore, superseding any uncommitted one.
func startInPlace(settings map[string]string, r inPlaceRestore) error {
	now := inPlaceOf(settings)
	closed := parseGated(settings[metadata.RestoreSetting])
	switch {
	case !validRestoreID(r.ID):
		return fmt.Errorf("invalid restore id: must be 1 to %d printable ASCII characters without spaces", maxID)
	case len(r.Prefix) > maxPrefix:
		return fmt.Errorf("the key prefix to restore is longer than %d bytes", maxPrefix)
	case now.ID == r.ID && now.Outdated(r.Recovery):
		return errEnded
	case now.ID == r.ID:
		return nil
	case settings[abortedSetting] == r.ID, wasCommitted(settings, r.ID):
		return errEnded
	case now.Step == stepCommitted:
		return errors.New("an earlier restore is still replacing keys: see phononctl status")
	case closed.phase == phaseLoading:
		return errors.New(`a backup is being restored into this previously empty cluster: wait, or cancel it with "phononctl restore --cancel"`)
	case closed.phase == phaseReplacing && !strings.HasPrefix(closed.prefix, r.Prefix):
		return fmt.Errorf("a restore of the keys that begin with %q was interrupted, and some of them are missing: restore these first",
			closed.prefix)
	}
	now.noteAborted(settings)
	r.Step = stepStaging
	r.store(settings)
	return nil
}

// update changes the in-place restore with this id. It does nothing if that restore is committed.
func update(settings map[string]string, id string, change func(*inPlaceRestore)) error {
	if wasCommitted(settings, id) {
		return nil
	}
	r := inPlaceOf(settings)
	if id == "" || r.ID != id {
		return errEnded
	}
	change(&r)
	r.store(settings)
	return nil
}

// renewLease extends the lease of an in-place restore.
func renewLease(settings map[string]string, id string) error {
	return update(settings, id, func(r *inPlaceRestore) { r.Renewals++ })
}

// markFenced records that clients are shut out of the restored keys. Call it before the groups enforce that.
func markFenced(settings map[string]string, id string) error {
	return update(settings, id, func(r *inPlaceRestore) { r.Step = stepFenced })
}

// markCommitted records the commit decision. All groups must have staged their keys.
func markCommitted(settings map[string]string, id string, recovery uint64) error {
	if !wasCommitted(settings, id) && inPlaceOf(settings).Outdated(recovery) {
		return errEnded
	}
	return update(settings, id, func(r *inPlaceRestore) {
		r.Step = stepCommitted
		settings[committedSetting] = id
	})
}

// wasCommitted reports whether a restore is committed, whether or not it has finished.
func wasCommitted(settings map[string]string, id string) bool {
	return id != "" && settings[committedSetting] == id
}

// doubtfulID returns the id of the last in-place restore that may be incomplete: a group was recovered from
// quorum loss after the commit, and may still have its old keys.
func doubtfulID(settings map[string]string) string { return settings[doubtfulSetting] }

// clearInPlace removes the in-place restore. That completes a committed restore and rolls back any other.
func clearInPlace(settings map[string]string, recovery uint64) {
	r := inPlaceOf(settings)
	if r.Step == stepCommitted && r.Outdated(recovery) {
		settings[doubtfulSetting] = r.ID
	}
	// An interrupted in-place restore of release 0.2.1 may still be shutting clients out. Readmit them if this restore
	// has replaced the keys, or if that one had not changed any.
	if r.Step == stepCommitted || parseGated(settings[metadata.RestoreSetting]).phase == phaseHeld {
		delete(settings, metadata.RestoreSetting)
	}
	r.noteAborted(settings)
	delete(settings, inPlaceSetting)
}

// noteAborted records the end of r, unless it is committed.
func (r inPlaceRestore) noteAborted(settings map[string]string) {
	if r.ID != "" && r.Step != stepCommitted {
		settings[abortedSetting] = r.ID
	}
}

// Keys describes the keys that the restore replaces.
func (r inPlaceRestore) Keys() string {
	if r.Prefix == "" {
		return "all keys"
	}
	return fmt.Sprintf("the keys that begin with %q", r.Prefix)
}

func (r inPlaceRestore) advice() string {
	const back = `; no key has changed yet; ` + IfInterrupted + `, "phononctl restore --cancel" rolls it back`
	switch r.Step {
	case stepStaging:
		return "a restore of " + r.Keys() + " is staging the backup" + back
	case stepFenced:
		return "a restore blocks " + r.Keys() + " with the error LOADING" + back
	}
	return "a restore is replacing " + r.Keys() +
		", which get the error LOADING meanwhile; it is committed, and every group with a quorum will complete it automatically"
}
