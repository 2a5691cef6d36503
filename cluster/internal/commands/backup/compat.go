package backup

import (
	"phonond/fsm"
	"phonond/redisproto/resp"
)

// legacyOpen implements PHONON.BACKUP OPEN region [restore-id].
//
// Up to 0.7.0: phononctl backs up with it if its user may not run PHONON.BACKUP BEGIN.
func (c *Commands) legacyOpen(args [][]byte) resp.Value {
	if reply := c.unknownRegion(args[2]); reply.IsError() {
		return reply
	}
	if reply := c.checkNotRestoring(args[3:]); reply.IsError() {
		return reply
	}
	return c.run(string(args[2]), fsm.OpenBackup)
}
