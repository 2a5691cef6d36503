package backup

// This part says how far a restore is, and what may follow. Settings of the system group have the state as text, so that all
// nodes know it.
//
// A backup is restored into an empty cluster ([State]), or in place ([InPlace]).

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
)

// Setting is the setting of the system group that has the text of a [State], "" for none. While it is set, nodes reply LOADING to
// all commands of clients on data.
const Setting = "restore"

// Phase is how far a restore is that closes the whole cluster.
type Phase int

const (
	None    Phase = iota
	Loading       // into an empty cluster
	// Only release b77a793 begins these two, for its restores in place. A cluster may still be in one after its upgrade.
	Held      // nothing has changed
	Replacing // the cluster may have only a part of the keys with the prefix
)

// State is a restore that closes the whole cluster.
type State struct {
	Phase  Phase
	prefix string
}

// Parse reads the text of a state. For [Loading] that is the id of the restore.
func Parse(text string) State {
	words := strings.SplitN(text, " ", 3)
	phase := map[string]Phase{"held": Held, "replacing": Replacing}[words[0]]
	switch {
	case text == "":
		return State{}
	case phase == None || len(words) != 3:
		return State{Phase: Loading}
	}
	prefix, _ := strconv.Unquote(words[2]) // no node writes a bad one; restoring all keys is always right
	return State{phase, prefix}
}

// Active reports whether the settings have a restore of any kind.
func Active(settings map[string]string) bool {
	return settings[Setting] != "" || settings[InPlaceSetting] != ""
}

// MayLoad returns an error if a restore in place is under way. Only other restores may be cancelled, or begun anew, by deleting all keys.
func MayLoad(settings map[string]string) error {
	if p := Parse(settings[Setting]).Phase; p == Held || p == Replacing || settings[InPlaceSetting] != "" {
		return errors.New(Advice(settings))
	}
	return nil
}

// IfInterrupted is the condition that stands before the commands in [Advice].
const IfInterrupted = "if phononctl restore was interrupted"

// Advice says what the restore means for clients, and what an operator can do. It is "" if there is none.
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
