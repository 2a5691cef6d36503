package provision

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"phonond/cmd/phononctl/backup/nightly"
)

const (
	// backupPrefix marks the settings of a plan that go into backup.conf instead of phonond.yaml.
	backupPrefix  = "backup."
	backupEnabled = backupPrefix + "enabled"
	backupTimer   = "phonond-backup.timer"
)

// setBackup applies --set backup.NAME=VALUE.
func (p *plan) setBackup(name, value string) error {
	var s nightly.Settings
	name, err := s.Set(name, value)
	if err == nil {
		_, err = s.UploadScript()
	}
	if name == "" || err != nil && value != "" {
		return fmt.Errorf("--set: %w", err)
	}
	p.store(backupPrefix+name, value)
	return nil
}

// writeBackupConfig writes backup.conf into a node's directory, if the plan has or had backup settings.
func (p *plan) writeBackupConfig(dir string) error {
	var body []byte
	for _, key := range slices.Sorted(maps.Keys(p.Settings)) {
		if name, ok := strings.CutPrefix(key, backupPrefix); ok {
			body = fmt.Appendf(body, "%s=%s\n", name, p.Settings[key])
		}
	}
	path := filepath.Join(dir, nightly.SettingsFile)
	if body == nil && !exists(path) {
		return nil
	}
	return os.WriteFile(path, append([]byte(header(body)+"\n"), body...), 0o600)
}

// checkBackupConfig validates the backup.conf in dir, if there is one.
func checkBackupConfig(dir string) error {
	if _, err := nightly.ReadSettings(filepath.Join(dir, nightly.SettingsFile)); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// adviseUpload tells the operator if the backups of the node in dir never leave its machine.
func adviseUpload(w io.Writer, dir string) {
	s, err := nightly.ReadSettings(filepath.Join(dir, nightly.SettingsFile))
	if err != nil || s.Enabled && s.Upload == "" {
		fmt.Fprintln(w, `To copy a backup off the nodes every night, add: --set 'backup.upload=COMMAND "$1"'`)
	}
}

// enableBackupTimer starts the timer if the backup.conf in dir asks for backups. It never stops the timer, because
// the job reads the same setting.
func enableBackupTimer(dir string) error {
	if s, err := nightly.ReadSettings(filepath.Join(dir, nightly.SettingsFile)); err == nil && s.Enabled {
		return systemctl("enable", "--now", backupTimer)
	}
	return nil
}
