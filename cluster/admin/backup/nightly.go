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

// nightly implements PHONON.BACKUP NIGHTLY [DONE].
func (c *Commands) nightly(args [][]byte) resp.Value {
	switch {
	case !recordsNightly(args):
		return c.nightlyAge()
	case len(args) > 3 || !bytes.EqualFold(args[2], []byte("DONE")):
		return resp.ErrSyntax
	}
	if _, err := c.State.Set(c.Peers.Ctx, lastNightlySetting, strconv.FormatInt(time.Now().UnixMilli(), 10)); err != nil {
		return route.ErrorReply(err)
	}
	return resp.OK
}

func recordsNightly(args [][]byte) bool { return len(args) > 2 }

// nightlyAge reads linearizably, because the next holder of the job's lock must see the previous holder's record.
func (c *Commands) nightlyAge() resp.Value {
	s, err := c.State.Latest(c.Peers.Ctx)
	if err != nil {
		return route.ErrorReply(err)
	}
	ms, err := strconv.ParseInt(s.Settings[lastNightlySetting], 10, 64)
	if err != nil {
		return resp.Null
	}
	return resp.Int64(time.Now().UnixMilli() - ms)
}
