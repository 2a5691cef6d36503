package nightly

import (
	"errors"
	"fmt"
	"os"
	"regexp"
	"strconv"
	"strings"
	"time"

	"phonond/cluster/shared/input"
)

// SettingsFile is the name of the file of settings in a node's configuration directory. "phonond init" writes it.
const SettingsFile = "backup.conf"

// Settings configure the nightly backup. docs/operate/nightly-backups.md describes them.
type Settings struct {
	Enabled     bool
	Upload      string // a shell command that gets the file as $1, or ""
	Keep        int
	Attempts    int
	Timeout     time.Duration // for each attempt, and for each wait for the lock
	MinInterval time.Duration
	Partial     bool
}

// DefaultSettings returns the settings of an empty file. MinInterval exceeds the timer's random delay.
func DefaultSettings() Settings {
	return Settings{Enabled: true, Keep: 7, Attempts: 6, Timeout: time.Hour, MinInterval: 30 * time.Minute}
}

// ReadSettings reads a file of NAME=VALUE lines.
func ReadSettings(path string) (Settings, error) {
	s := DefaultSettings()
	data, err := os.ReadFile(path)
	if err != nil {
		return s, err
	}

	seen := map[string]bool{}
	text := strings.NewReplacer("\r\n", "\n", "\r", "\n").Replace(string(input.Text(data)))
	for i, line := range strings.Split(text, "\n") {
		line = strings.TrimSpace(line)
		if line == "" || line[0] == '#' {
			continue
		}
		name, value, _ := strings.Cut(line, "=")
		name, err = s.Set(name, value)
		if err == nil && seen[name] {
			err = fmt.Errorf("%s is set twice", name)
		}
		seen[name] = true
		if err != nil {
			return s, fmt.Errorf("%s:%d: %w", path, i+1, err)
		}
	}
	return s, nil
}

// Set changes a setting, and returns its canonical name, or "" if there is no such setting. An error never quotes
// the input, which may contain credentials.
func (s *Settings) Set(name, text string) (canonical string, err error) {
	name = strings.ReplaceAll(strings.ToLower(strings.TrimSpace(name)), "-", "_")
	text = strings.TrimSpace(text)
	value := text
	if name != "upload" { // only the shell can tell where a command's comment begins
		value = comment.ReplaceAllString(value, "")
	}
	value = quoted.ReplaceAllString(value, "$1$2")

	switch name {
	case "enabled":
		s.Enabled, err = parseBool(value)
	case "upload":
		s.Upload = value
		err = checkUpload(value)
	case "keep":
		s.Keep, err = parseCount(value)
	case "attempts":
		s.Attempts, err = parseCount(value)
	case "timeout":
		s.Timeout, err = parseDuration(value, time.Second)
	case "min_interval":
		s.MinInterval, err = parseDuration(value, 0)
	case "partial":
		s.Partial, err = parseBool(value)
	default:
		return "", errors.New("unknown backup setting: want enabled, upload, keep, attempts, timeout, min_interval or partial")
	}

	if strings.ContainsAny(text, "\r\n\x00") {
		err = errors.New("must be a single line")
	}
	if err != nil {
		err = fmt.Errorf("%s %w", name, err)
	}
	return name, err
}

var (
	comment      = regexp.MustCompile(`\s+#.*`)
	quoted       = regexp.MustCompile(`^(?:"([^"]*)"|'([^']*)')$`)
	fileArgument = regexp.MustCompile(`\$\{?[1@]`)
)

// checkUpload rejects a command that would succeed without having uploaded the file.
func checkUpload(command string) error {
	if !fileArgument.MatchString(command) || command[0] == '#' {
		return errors.New(`must be a command that names the backup file as "$1"; on a command line, put it in single quotes`)
	}
	if strings.HasSuffix(command, "&") {
		return errors.New("must not run in the background: remove the final &")
	}
	return nil
}

func parseBool(text string) (bool, error) {
	b, ok := input.Bool(text)
	if !ok {
		return false, errors.New("must be true or false")
	}
	return b, nil
}

func parseCount(text string) (int, error) {
	n, err := strconv.Atoi(text)
	if err != nil || n < 1 || n > 1000 {
		return 0, errors.New("must be a number from 1 to 1000")
	}
	return n, nil
}

func parseDuration(text string, least time.Duration) (time.Duration, error) {
	d, err := input.Duration(text)
	if err != nil || d < least || d > 24*time.Hour {
		return 0, fmt.Errorf("must be a duration from %v to 24h, such as 30m", least)
	}
	return d, nil
}
