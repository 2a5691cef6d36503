package metadata

import (
	"strconv"
	"testing"
	"time"

	"phonond/fsm/system"
)

func TestBackupsStayLocalUnlessOneIsUploadedOrTheJobIsRetired(t *testing.T) {
	type hoursAgo = map[string]time.Duration
	for name, tt := range map[string]struct {
		backups hoursAgo
		want    bool
	}{
		"none":                          {hoursAgo{}, false},
		"only manual ones":              {hoursAgo{LastBackupSetting: 1}, false},
		"a manual one after local ones": {hoursAgo{LastLocalSetting: 20, LastBackupSetting: 1}, true},
		"another machine uploads":       {hoursAgo{LastLocalSetting: 1, LastUploadSetting: 25}, false},
		"the upload was removed":        {hoursAgo{LastLocalSetting: 1, LastUploadSetting: 49}, true},
		"the job has stopped":           {hoursAgo{LastLocalSetting: 49, LastBackupSetting: 50}, true},
		"another job has replaced it":   {hoursAgo{LastLocalSetting: 49, LastBackupSetting: 1}, false},
	} {
		s := &system.State{Settings: map[string]string{}}
		for setting, hours := range tt.backups {
			s.Settings[setting] = strconv.FormatInt(time.Now().Add(-hours*time.Hour).UnixMilli(), 10)
		}
		if got := BackupsStayLocal(s); got != tt.want {
			t.Errorf("%s: got %t", name, got)
		}
	}
}
