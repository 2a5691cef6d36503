package backup

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"
)

const (
	// InPlaceSetting has the text of an [InPlace], "" for none.
	InPlaceSetting = "restore-in-place"
	// committedSetting has the id of the last restore in place that was committed. It answers retries after that has ended.
	committedSetting = "restore-committed"
	// doubtfulSetting has the id of the last one that was complete only after a recovery.
	doubtfulSetting = "restore-doubtful"
)

// Lease is how long a restore in place outlives the last renewal by its client, unless it is committed.
const Lease = 30 * time.Second

// Limits that keep the text within the 4096 bytes of a setting.
const (
	maxPrefix = 1000
	maxID     = 32
)

// Step is how far a restore in place is.
type Step string

const (
	Staging   Step = "staging"   // the groups receive the backup
	Fenced    Step = "fenced"    // they reject calls on the keys with the prefix
	Committed Step = "committed" // they replace these keys
)

// InPlace is a restore in place. The system group decides whether it is committed; the other groups follow that decision.
type InPlace struct {
	Step     Step // "" if there is none
	ID       string
	Renewals uint64 // of the lease; 0 if it has none
	Recovery uint64 // identifies the last recovery of any group before the restore began
	Prefix   string
}

// ErrEnded is returned for a step of a restore that was cancelled, or that another one has replaced.
var ErrEnded = errors.New("this restore has ended: it was cancelled, or another one has begun since")

// InPlaceOf returns the restore in place in the settings.
func InPlaceOf(settings map[string]string) (r InPlace) {
	if text := settings[InPlaceSetting]; text != "" {
		fmt.Sscanf(text, "%s %s %d %d %q", &r.Step, &r.ID, &r.Renewals, &r.Recovery, &r.Prefix) // only String writes it
	}
	return r
}

func (r InPlace) String() string {
	return fmt.Sprint(r.Step, " ", r.ID, " ", r.Renewals, " ", r.Recovery, " ", strconv.QuoteToASCII(r.Prefix))
}

// Outdated reports whether a group was recovered since the restore began. That group may have lost any part of it.
func (r InPlace) Outdated(recovery uint64) bool { return r.ID != "" && r.Recovery != recovery }

// ID returns the id in the argument of a command, which is an id or the text of a state.
func ID(arg string) string {
	if words := strings.SplitN(arg, " ", 3); len(words) == 3 {
		return words[1]
	}
	return arg
}

// Begin begins a restore in place. It replaces one that is not committed.
func Begin(settings map[string]string, r InPlace) error {
	now, closed := InPlaceOf(settings), Parse(settings[Setting])
	switch {
	case r.ID == "" || len(r.ID) > maxID || strings.ContainsFunc(r.ID, func(c rune) bool { return c <= ' ' || c > '~' }):
		return fmt.Errorf("the id of a restore has 1 to %d printable ASCII characters, and no spaces", maxID)
	case len(r.Prefix) > maxPrefix:
		return fmt.Errorf("the prefix is longer than %d bytes", maxPrefix)
	case now.ID == r.ID && now.Outdated(r.Recovery):
		return ErrEnded
	case now.ID == r.ID:
		return nil
	case now.Step == Committed:
		return errors.New("an earlier restore is still replacing keys: phononctl status says more")
	case closed.Phase == Loading:
		return errors.New(`a backup is being restored into this cluster, which was empty: wait, or cancel that with "phononctl restore --cancel"`)
	case closed.Phase == Replacing && !strings.HasPrefix(closed.prefix, r.Prefix):
		return fmt.Errorf("a restore of the keys that begin with %q was interrupted, and some of them are missing: restore these first", closed.prefix)
	}
	r.Step = Staging
	settings[InPlaceSetting] = r.String()
	return nil
}

// update changes the restore with an id, unless it is committed.
func update(settings map[string]string, id string, change func(*InPlace)) error {
	switch r := InPlaceOf(settings); {
	case WasCommitted(settings, id):
	case r.ID != id || id == "":
		return ErrEnded
	default:
		change(&r)
		settings[InPlaceSetting] = r.String()
	}
	return nil
}

// Renew renews the lease.
func Renew(settings map[string]string, id string) error {
	return update(settings, id, func(r *InPlace) { r.Renewals++ })
}

// Fence is called before the groups reject calls.
func Fence(settings map[string]string, id string) error {
	return update(settings, id, func(r *InPlace) { r.Step = Fenced })
}

// Commit is called when all groups have staged their keys.
func Commit(settings map[string]string, id string, recovery uint64) error {
	if !WasCommitted(settings, id) && InPlaceOf(settings).Outdated(recovery) {
		return ErrEnded
	}
	return update(settings, id, func(r *InPlace) { r.Step, settings[committedSetting] = Committed, id })
}

// WasCommitted reports whether a restore is committed, and perhaps complete.
func WasCommitted(settings map[string]string, id string) bool {
	return id != "" && settings[committedSetting] == id
}

// Doubtful returns the id of the last restore after whose commit a group was recovered. That group may have its old keys.
func Doubtful(settings map[string]string) string { return settings[doubtfulSetting] }

// End ends a restore: it is complete if it is committed, and else rolled back.
func End(settings map[string]string, recovery uint64) {
	r := InPlaceOf(settings)
	if r.Step == Committed && r.Outdated(recovery) {
		settings[doubtfulSetting] = r.ID
	}
	if r.Step == Committed || Parse(settings[Setting]).Phase == Held {
		delete(settings, Setting)
	}
	delete(settings, InPlaceSetting)
}

// Keys names the keys that are replaced.
func (r InPlace) Keys() string {
	if r.Prefix == "" {
		return "all keys"
	}
	return fmt.Sprintf("the keys that begin with %q", r.Prefix)
}

func (r InPlace) advice() string {
	const back = `; no key has changed yet; ` + IfInterrupted + `, "phononctl restore --cancel" rolls it back`
	switch r.Step {
	case Staging:
		return "a restore of " + r.Keys() + " is staging the backup" + back
	case Fenced:
		return "a restore blocks " + r.Keys() + " with the error LOADING" + back
	}
	return "a restore is replacing " + r.Keys() + ", which get the error LOADING meanwhile; it is committed, and each group that has a quorum completes it by itself"
}
