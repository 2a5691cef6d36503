package backup

import "strings"

// legacySetting returns a value that CONFIG SET accepts.
//
// Up to 0.4.0: stored backups may have the event class m, which had no effect.
func legacySetting(name, value string) string {
	if name == "notify-keyspace-events" {
		return strings.ReplaceAll(value, "m", "")
	}
	return value
}
