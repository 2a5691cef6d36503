package backup

import (
	"bytes"
	"strconv"
	"time"

	"phonond/cluster/route"
	"phonond/redisproto/resp"
)

// lastNightlySetting holds the time at which the last nightly backup was uploaded, in Unix ms. It is separate from
// lastBackupSetting, or a manual backup would make the nightly job skip its upload.
const lastNightlySetting = "backup-nightly"

// lastLocalSetting is like lastNightlySetting, for jobs without an upload command.
const lastLocalSetting = "backup-nightly-local"

// nightly implements PHONON.BACKUP NIGHTLY [LOCAL] [DONE].
func (c *Commands) nightly(args [][]byte) resp.Value {
	setting, options := parseNightly(args)
	switch {
	case len(options) == 0:
		return c.nightlyAge(setting)
	case len(options) > 1 || !bytes.EqualFold(options[0], []byte("DONE")):
		return resp.ErrSyntax
	}
	if _, err := c.State.Set(c.Peers.Ctx, setting, strconv.FormatInt(time.Now().UnixMilli(), 10)); err != nil {
		return route.ErrorReply(err)
	}
	return resp.OK
}

// parseNightly returns the setting that a call selects, and its other options.
func parseNightly(args [][]byte) (setting string, options [][]byte) {
	if len(args) > 2 && bytes.EqualFold(args[2], []byte("LOCAL")) {
		return lastLocalSetting, args[3:]
	}
	return lastNightlySetting, args[2:]
}

func recordsNightly(args [][]byte) bool {
	_, options := parseNightly(args)
	return len(options) > 0
}

// nightlyAge reads linearizably, because the next holder of the job's lock must see the previous holder's record.
func (c *Commands) nightlyAge(setting string) resp.Value {
	s, err := c.State.Latest(c.Peers.Ctx)
	if err != nil {
		return route.ErrorReply(err)
	}
	ms, err := strconv.ParseInt(s.Settings[setting], 10, 64)
	if err != nil {
		return resp.Null
	}
	return resp.Int64(time.Now().UnixMilli() - ms)
}
