package backup

import (
	"strings"

	"phonond/redisproto/resp"
)

// Up to 0.2.1: old clients (phononctl) restore in place with the subcommands HOLD, REPLACE, DELETE, LOAD and END.
// They are mapped to the current steps, without the timeout for a vanished client.

// hold implements PHONON.RESTORE HOLD id prefix.
func (c *Commands) hold(args [][]byte) resp.Value {
	r := inPlaceRestore{Step: stepFenced, ID: string(args[2]), Prefix: string(args[3])}
	reply := c.beginInPlace(r)
	if reply.IsError() {
		return reply
	}
	reply = c.fence(args)
	if reply.IsError() {
		return reply
	}
	return resp.Str(r.String())
}

// replace implements PHONON.RESTORE REPLACE id token.
func (c *Commands) replace(args [][]byte) resp.Value {
	reply := c.checkInPlace(parseRestoreID(string(args[2])))
	if !reply.IsError() {
		reply = c.raiseTokens(args[3], afterRestore)
	}
	if reply.IsError() {
		return reply
	}
	return resp.Str(string(args[2]))
}

// delete implements PHONON.RESTORE DELETE id database key [key ...].
//
// It deletes nothing: the groups find these keys themselves after the restore commits.
func (c *Commands) delete(args [][]byte) resp.Value {
	if reply := c.checkInPlace(parseRestoreID(string(args[2]))); reply.IsError() {
		return reply
	}
	return resp.Int(len(args) - 4)
}

// legacyHoldID reports whether a command's id argument was returned by PHONON.RESTORE HOLD.
func legacyHoldID(id []byte) bool { return strings.HasPrefix(string(id), string(stepFenced)+" ") }

var errStoppedWaiting = resp.Err("TIMEOUT the restore is committed, but this node is stopping; " +
	"run phononctl status to see when the cluster has completed it")

// endInPlace commits a restore and waits for it to complete.
func (c *Commands) endInPlace(id string) resp.Value {
	reply := c.commitInPlace(id, nil, nil)
	if reply.IsError() {
		return reply
	}
	for inPlaceOf(c.State.Load().Settings).ID == id {
		if !c.Tasks.Pause(restorePollInterval, true) {
			return errStoppedWaiting
		}
	}
	return reply
}
