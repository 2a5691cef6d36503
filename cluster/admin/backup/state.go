package backup

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
)

// RestoreSetting holds an encoded [gatedRestore], or "" if there is none. While it is set, the [Gate] of every
// node is closed.
const Setting = "restore"

// restorePhase is the progress of a [gatedRestore].
type Phase int

const (
	None    Phase = iota
	Loading       // into an empty cluster
	// Only release b77a793 enters the next two phases, for its in-place restores. A cluster may still be in one
	// after an upgrade.
	Held      // no key has changed yet
	Replacing // some keys with the prefix may be missing
)

// gatedRestore is a restore that shuts clients out of the whole cluster.
type State struct {
	Phase  Phase
	prefix string
}

// parseGated decodes the value of [RestoreSetting]. In phaseLoading, the value is just the restore id.
func Parse(text string) State {
	words := strings.SplitN(text, " ", 3)
	phase := map[string]Phase{"held": Held, "replacing": Replacing}[words[0]]
	switch {
	case text == "":
		return State{}
	case phase == None || len(words) != 3:
		return State{Phase: Loading}
	}
	prefix, _ := strconv.Unquote(words[2]) // nodes write only valid prefixes, and the fallback, all keys, is always safe
	return State{phase, prefix}
}

// Restoring reports whether settings record a restore of either kind.
func Active(settings map[string]string) bool {
	return settings[Setting] != "" || settings[InPlaceSetting] != ""
}

// checkNoInPlace returns an error during an in-place restore. Only a restore into an empty cluster may be
// cancelled or restarted by deleting all keys.
func MayLoad(settings map[string]string) error {
	if p := Parse(settings[Setting]).Phase; p == Held || p == Replacing || settings[InPlaceSetting] != "" {
		return errors.New(Advice(settings))
	}
	return nil
}

// IfInterrupted is the condition that precedes the commands suggested by [RestoreAdvice].
const IfInterrupted = "if phononctl restore was interrupted"

// RestoreAdvice explains how the current restore affects clients and what an operator can do. It returns "" if
// there is no restore.
func Advice(settings map[string]string) string {
	const closed = "a backup is being restored, and clients get the error LOADING; " + IfInterrupted + ", run "
	switch s := Parse(settings[Setting]); {
	case settings[InPlaceSetting] != "":
		return InPlaceOf(settings).advice()
	case s.Phase == None:
		return ""
	case s.Phase == Replacing && s.prefix != "":
		return closed + fmt.Sprintf("phononctl restore --replace again, with the prefix %q", s.prefix)
	case s.Phase == Replacing:
		return closed + "phononctl restore --replace again, without a prefix"
	}
	return closed + `it again, or "phononctl restore --cancel"`
}
