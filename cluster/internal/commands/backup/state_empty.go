package backup

import (
	"phonond/cluster/internal/control/metadata"
	"phonond/fsm/system"
)

// This file holds the state of a restore into an empty cluster, besides its id in [metadata.RestoreSetting].

// stoppedSetting holds the id of the last restore that was stopped before it finished.
const stoppedSetting = "restore-stopped"

// uncheckedSetting holds the id of a restore that has shut clients out, but has not found the cluster empty since. Any
// keys are the clients', and must not be flushed.
const uncheckedSetting = "restore-unchecked"

// cancellationSetting identifies the latest CANCEL, which alone may flush the groups and readmit clients.
const cancellationSetting = "restore-cancellation"

// loading reports whether nodes accept the blocks of the restore with this id.
func loading(s *system.State, id string) bool {
	return s.Settings[metadata.RestoreSetting] == id && s.Settings[stoppedSetting] != id
}

// ownsKeys reports whether all keys belong to a restore.
func ownsKeys(s *system.State) bool {
	id := s.Settings[metadata.RestoreSetting]
	return id != "" && s.Settings[uncheckedSetting] != id
}

// putRestore replaces the restore in the metadata. The new one inherits the keys, if the old one owns them. The id ""
// readmits clients.
func putRestore(s *system.State, id string) {
	owned := ownsKeys(s)
	for _, name := range []string{metadata.RestoreSetting, uncheckedSetting, cancellationSetting} {
		delete(s.Settings, name)
	}
	if id == "" {
		return
	}
	settingsOf(s)[metadata.RestoreSetting] = id
	if !owned {
		s.Settings[uncheckedSetting] = id
	}
}
