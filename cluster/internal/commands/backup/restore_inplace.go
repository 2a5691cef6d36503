package backup

import (
	"errors"
	"strconv"

	"phonond/cluster/internal/control/metadata"
	"phonond/fsm"
	"phonond/fsm/system"
	"phonond/redisproto/resp"
)

// This file holds the commands of an in-place restore (ADR 35). They are idempotent and any node may run them,
// so a restore survives the failure of a node.
//
// An in-place restore replaces the keys with a prefix in a running cluster, by a two-phase commit. OPEN records the
// restore, STAGE stores the backup's blocks in the groups without changing any key, and FENCE makes the groups reject
// commands on the prefix. COMMIT prepares all groups, and records the decision in the system group. Their leaders then
// replace the keys: see [Commands.Run]. Until the commit, the client must RENEW a lease, or the restore rolls back.

// begin records an in-place restore in s, if the cluster can accept one.
func begin(s *system.State, r inPlaceRestore) error {
	if s.Migration != nil {
		return errMoving
	}
	r.Recovery = lastRecovery(s)
	return startInPlace(settingsOf(s), r)
}

// lastRecovery returns the highest recovery generation of any group. Every recovery that may lose writes raises it.
func lastRecovery(s *system.State) (n uint64) {
	for _, g := range s.Groups {
		n = max(n, g.LastLoss())
	}
	return n
}

// check implements PHONON.RESTORE CHECK prefix. It is a dry run of OPEN, on a copy of the metadata.
func (c *Commands) check(args [][]byte) resp.Value {
	s, err := c.State.Latest(c.Peers.Ctx)
	if err == nil {
		err = begin(s, inPlaceRestore{ID: "check", Prefix: string(args[2])})
	}
	return okUnless(err)
}

// compare implements PHONON.RESTORE COMPARE region prefix cursor.
func (c *Commands) compare(args [][]byte) resp.Value {
	if reply := c.unknownRegion(args[2]); reply.IsError() {
		return reply
	}
	return c.run(string(args[2]), fsm.RestoreCompare, string(args[3]), string(args[4]))
}

// state implements PHONON.RESTORE STATE.
func (c *Commands) state([][]byte) resp.Value {
	s, err := c.State.Latest(c.Peers.Ctx)
	if err != nil {
		return errReply(err)
	}
	id := s.Settings[metadata.RestoreSetting]
	if id == "" {
		id = s.Settings[inPlaceSetting]
	}
	return resp.Fields(
		"id", id,
		"advice", RestoreAdvice(s.Settings),
		"in-place", inPlaceOf(s.Settings).ID,
		"doubtful", doubtfulID(s.Settings),
	)
}

// openRestore implements PHONON.RESTORE OPEN id prefix.
func (c *Commands) openRestore(args [][]byte) resp.Value {
	r := inPlaceRestore{ID: string(args[2]), Prefix: string(args[3]), Renewals: 1} // 0.7.0 takes 0 for no lease
	s, err := c.State.Change(c.Peers.Ctx, func(s *system.State) error { return begin(s, r) })
	if err != nil {
		return errReply(err)
	}
	return c.onAllGroups(fsm.RestoreBegin, r.ID, strconv.FormatUint(s.Epoch, 10), r.Prefix)
}

// renew implements PHONON.RESTORE RENEW id.
func (c *Commands) renew(args [][]byte) resp.Value { return c.step(renewLease, string(args[2])) }

// stage implements PHONON.RESTORE STAGE id number block. It sends the block's items to the groups that own them, which
// recognize a retry by its number.
func (c *Commands) stage(args [][]byte) resp.Value {
	id, number := string(args[2]), string(args[3])
	if n, err := strconv.ParseUint(number, 10, 64); err != nil || n == 0 {
		return resp.ErrNotInteger
	}
	if reply := c.checkInPlace(id); reply.IsError() {
		return reply
	}
	items, err := fsm.Block(args[4]).Items()
	if err != nil {
		return errReply(err)
	}
	return c.sumOfItems(items, func(group, items string) resp.Value {
		return c.run(group, fsm.RestoreStage, id, number, items)
	})
}

// checkInPlace replies with an error unless the in-place restore with this id is in progress. OK also implies
// that this node's metadata is recent enough to route the restored keys.
func (c *Commands) checkInPlace(id string) resp.Value {
	if id != "" && inPlaceOf(c.State.Load().Settings).ID == id {
		return resp.OK
	}
	s, err := c.State.Latest(c.Peers.Ctx)
	switch {
	case err != nil:
		return errReply(err)
	case id == "" || inPlaceOf(s.Settings).ID != id:
		return errReply(errEnded)
	}
	return resp.Err("TRYAGAIN this node has not learned of the restore yet; retry shortly")
}

// fence implements PHONON.RESTORE FENCE id.
func (c *Commands) fence(args [][]byte) resp.Value {
	if reply := c.step(markFenced, string(args[2])); reply.IsError() {
		return reply
	}
	return c.onAllGroups(fsm.RestoreFence, string(args[2]))
}

// commit implements PHONON.RESTORE COMMIT id token [functions].
func (c *Commands) commit(args [][]byte) resp.Value {
	if len(args) > 5 {
		return resp.ErrSyntax
	}
	var libraries []system.Library
	if len(args) == 5 {
		var failure resp.Value
		libraries, failure = c.Libraries.Parse(c.Peers.Ctx, args[4])
		if failure.IsError() {
			return failure
		}
	}
	return c.commitInPlace(string(args[2]), args[3], libraries)
}

// commitInPlace prepares all groups and then records the commit decision. If libraries is not empty, it
// replaces the cluster's function libraries. The reply is OK, or lists the nodes that may still run the old ones. That
// is no error, because the restore is committed.
func (c *Commands) commitInPlace(id string, token []byte, libraries []system.Library) resp.Value {
	prepared := c.step(markFenced, id)
	if !prepared.IsError() {
		prepared = c.raiseTokens(token, afterRestore)
	}
	if !prepared.IsError() {
		prepared = c.onAllGroups(fsm.RestorePrepare, id)
	}
	confirm := false
	s, err := c.State.Change(c.Peers.Ctx, func(s *system.State) error {
		// Ignore a failed PREPARE if this is a retry of a committed restore, which groups may have finished.
		if prepared.IsError() && !wasCommitted(s.Settings, id) {
			return errUnprepared
		}
		// A retry cannot tell what its first attempt has replaced.
		confirm = len(libraries) > 0 && (wasCommitted(s.Settings, id) || system.RetiresCode(s.Libraries, libraries))
		if len(libraries) > 0 && !wasCommitted(s.Settings, id) {
			s.Libraries = libraries
		}
		return markCommitted(settingsOf(s), id, lastRecovery(s))
	})
	if errors.Is(err, errUnprepared) {
		return prepared
	}
	if err == nil && confirm {
		if missing := c.State.AwaitRunning(c.Peers.Ctx, s.Epoch); len(missing) > 0 {
			return resp.Strs(missing...)
		}
	}
	return okUnless(err)
}

var errUnprepared = errors.New("a group has not prepared the restore")

// cancelInPlace rolls back a restore unless it is committed. Unreachable groups roll back later: see
// [Commands.Run].
func (c *Commands) cancelInPlace(id string) resp.Value {
	committed := false
	_, err := c.State.Change(c.Peers.Ctx, func(s *system.State) error {
		committed = wasCommitted(s.Settings, id)
		if !committed && inPlaceOf(s.Settings).ID == id {
			clearInPlace(s.Settings, lastRecovery(s))
		}
		return nil
	})
	switch {
	case err != nil:
		return errReply(err)
	case committed:
		return resp.Err("ERR the restore is committed and cannot be rolled back: the cluster will complete it. To undo it, restore the file in which the previous keys were saved")
	}
	c.onAllGroups(fsm.RestoreAbort, id)
	return resp.OK
}

// step applies a state transition of an in-place restore to the metadata.
func (c *Commands) step(change func(settings map[string]string, id string) error, id string) resp.Value {
	_, err := c.State.Change(c.Peers.Ctx, func(s *system.State) error { return change(settingsOf(s), id) })
	return okUnless(err)
}

// regionsOf implements PHONON.RESTORE REGIONS key [key ...].
func (c *Commands) regionsOf(args [][]byte) resp.Value {
	table := c.Table.Load()
	return resp.ListOf(args[2:], func(key []byte) resp.Value { return resp.Str(table.Region(key)) })
}
