package metadata

import (
	"strconv"
	"time"

	"phonond/fsm/system"
)

// The settings that hold the times of the last backups, in Unix ms.
const (
	// LastBackupSetting covers every successful backup.
	LastBackupSetting = "backup"
	// LastUploadSetting covers the nightly backups that were uploaded. It is separate, or a manual backup would make
	// the nightly job skip its upload.
	LastUploadSetting = "backup-nightly"
	// LastLocalSetting covers those of nightly jobs without an upload command.
	LastLocalSetting = "backup-nightly-local"
)

// NightlyRetiredAfter is how long a nightly job may report nothing before it is assumed to be turned off. From then on,
// any later backup ends the warnings about it.
const NightlyRetiredAfter = 48 * time.Hour

// LastBackup returns the time of the last successful backup, or the zero time if there is none or s is nil.
func LastBackup(s *system.State) time.Time { return timeIn(s, LastBackupSetting) }

// LastNightly returns the time of the last uploaded nightly backup or, if there is none, that of the last local one.
func LastNightly(s *system.State) time.Time {
	if at := timeIn(s, LastUploadSetting); !at.IsZero() {
		return at
	}
	return timeIn(s, LastLocalSetting)
}

// BackupsStayLocal reports whether nightly backups are made, but none leaves its machine. A machine without an upload
// command does no harm if another has uploaded in the same night.
func BackupsStayLocal(s *system.State) bool {
	local := timeIn(s, LastLocalSetting)
	retired := time.Since(local) > NightlyRetiredAfter && LastBackup(s).After(local)
	return local.Sub(timeIn(s, LastUploadSetting)) > 26*time.Hour && !retired
}

func timeIn(s *system.State, setting string) time.Time {
	if s != nil {
		if ms, err := strconv.ParseInt(s.Settings[setting], 10, 64); err == nil {
			return time.UnixMilli(ms)
		}
	}
	return time.Time{}
}
