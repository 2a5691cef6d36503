package backup

import (
	"encoding/json"
	"fmt"
	"time"

	"phonond/cluster/internal/control/metadata"
	"phonond/cluster/internal/route"
	"phonond/fsm/system"
	"phonond/redisproto/resp"
)

// failureSetting holds the last [failure] of a nightly backup, as JSON.
const failureSetting = "backup-failure"

type failure struct {
	TimeMs int64  `json:"time_ms"`
	Host   string `json:"host"`
	Reason string `json:"reason"`
}

// recordFailure implements PHONON.BACKUP FAILED host reason.
func (c *Commands) recordFailure(args [][]byte) resp.Value {
	text, err := json.Marshal(failure{
		TimeMs: time.Now().UnixMilli(),
		Host:   fmt.Sprintf("%.64s", args[2]),
		Reason: fmt.Sprintf("%.400s", args[3]),
	})
	if err != nil {
		return resp.ErrInternal
	}
	if err := c.State.Share(c.Peers.Ctx, failureSetting, string(text)); err != nil {
		return route.ErrorReply(err)
	}
	return resp.OK
}

// Warnings returns what is wrong with the nightly backups. A failure's reason may name keys, and so passes through
// reveal.
func Warnings(s *system.State, reveal func(string) string) (warnings []string) {
	if f, ok := lastFailure(s); ok {
		warnings = append(warnings, fmt.Sprintf("the last nightly backup failed at %s on %s: %s",
			time.UnixMilli(f.TimeMs).UTC().Format(time.RFC3339), f.Host, reveal(f.Reason)))
	}
	if metadata.BackupsStayLocal(s) {
		warnings = append(warnings,
			"the nightly backups are not uploaded, so they are lost together with the cluster: set backup.upload")
	}
	return warnings
}

// lastFailure returns the last failure of a nightly backup, unless a later one has succeeded. A backup that is made by
// hand, or is not uploaded, does not count at once: the upload may still be broken.
func lastFailure(s *system.State) (f failure, ok bool) {
	if json.Unmarshal([]byte(s.Settings[failureSetting]), &f) != nil {
		return f, false
	}
	at := time.UnixMilli(f.TimeMs)
	retired := time.Since(at) > metadata.NightlyRetiredAfter && metadata.LastBackup(s).After(at)
	return f, !metadata.LastNightly(s).After(at) && !retired
}
