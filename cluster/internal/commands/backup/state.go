package backup

import (
	"errors"
	"fmt"
	"strconv"
	"strings"

	"phonond/cluster/internal/control/metadata"
)

// restorePhase is the progress of a restore that shuts clients out ([gatedRestore]).
type restorePhase int

const (
	phaseNone    restorePhase = iota
	phaseLoading              // the backup is being loaded into an empty cluster
	// Up to 0.2.1: stored metadata may be in one of the next two phases of that release's in-place restores.
	phaseHeld      // clients are shut out, but no key has changed yet
	phaseReplacing // keys are being replaced, so some with the restored prefix may be missing
)

// gatedRestore is a restore that shuts clients out of the whole cluster.
type gatedRestore struct {
	phase  restorePhase
	prefix string
}

// parseGated decodes the value of [metadata.RestoreSetting]. In phaseLoading, the value is just the restore id.
func parseGated(text string) gatedRestore {
	words := strings.SplitN(text, " ", 3)
	phase := map[string]restorePhase{"held": phaseHeld, "replacing": phaseReplacing}[words[0]]
	switch {
	case text == "":
		return gatedRestore{}
	case phase == phaseNone || len(words) != 3:
		return gatedRestore{phase: phaseLoading}
	}
	// Ignore the error: nodes write only valid prefixes, and "" (all keys) is a safe fallback.
	prefix, _ := strconv.Unquote(words[2])
	return gatedRestore{phase: phase, prefix: prefix}
}

// checkNoInPlace returns an error during an in-place restore. It guards the steps that delete all keys, which
// are safe only when restoring into an empty cluster.
func checkNoInPlace(settings map[string]string) error {
	phase := parseGated(settings[metadata.RestoreSetting]).phase
	gatedInPlace := phase == phaseHeld || phase == phaseReplacing
	if gatedInPlace || settings[inPlaceSetting] != "" {
		return errors.New(RestoreAdvice(settings))
	}
	return nil
}

// RestoredPrefixes returns the key prefixes that errors and [RestoreAdvice] may quote. They can be empty.
func RestoredPrefixes(settings map[string]string) []string {
	return []string{parseGated(settings[metadata.RestoreSetting]).prefix, inPlaceOf(settings).Prefix}
}

// IfInterrupted is the phrase with which [RestoreAdvice] introduces the commands that it suggests.
const IfInterrupted = "if phononctl restore was interrupted"

// RestoreAdvice explains how the current restore affects clients and what an operator can do. It returns "" if
// there is no restore.
func RestoreAdvice(settings map[string]string) string {
	const closed = "a backup is being restored, and clients get the error LOADING; " + IfInterrupted + ", run "
	switch s := parseGated(settings[metadata.RestoreSetting]); {
	case settings[inPlaceSetting] != "":
		return inPlaceOf(settings).advice()
	case s.phase == phaseNone:
		return ""
	case s.phase == phaseReplacing && s.prefix != "":
		return closed + fmt.Sprintf("phononctl restore --replace again, with the prefix %q", s.prefix)
	case s.phase == phaseReplacing:
		return closed + "phononctl restore --replace again, without a prefix"
	}
	return closed + `it again, or "phononctl restore --cancel"`
}
