package backup

import (
	"encoding/json"
	"fmt"
	"strconv"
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

// retiredAfter is how long a nightly job may report nothing after a failure before it is assumed to be turned off. From
// then on, any backup made after the failure ends the warning.
const retiredAfter = 48 * time.Hour

// FailureWarnings says when and why the last nightly backup failed, unless a later one has succeeded. A backup that is
// made by hand, or is not uploaded, does not end the warning at once: the upload may still be broken. The reason may
// name keys, and so passes through reveal.
func FailureWarnings(s *system.State, reveal func(string) string) []string {
	var f failure
	if json.Unmarshal([]byte(s.Settings[failureSetting]), &f) != nil {
		return nil
	}
	at := time.UnixMilli(f.TimeMs)
	nightly, err := strconv.ParseInt(s.Settings[lastNightlySetting], 10, 64)
	if err != nil { // no job has ever uploaded
		nightly, _ = strconv.ParseInt(s.Settings[lastLocalSetting], 10, 64)
	}
	retired := time.Since(at) > retiredAfter && metadata.LastBackup(s).After(at)
	if nightly > f.TimeMs || retired {
		return nil
	}
	return []string{fmt.Sprintf("the last nightly backup failed at %s on %s: %s",
		at.UTC().Format(time.RFC3339), f.Host, reveal(f.Reason))}
}
