package backup

import (
	"errors"
	"strconv"

	"phonond/cluster/internal/control/metadata"
	"phonond/fsm/system"
	"phonond/redisproto/resp"
)

// cancelRestore implements PHONON.RESTORE CANCEL [id].
func (c *Commands) cancelRestore(args [][]byte) resp.Value {
	s, err := c.State.Latest(c.Peers.Ctx)
	if err != nil {
		return errReply(err)
	}
	id := s.Settings[metadata.RestoreSetting]
	inPlace := inPlaceOf(s.Settings).ID
	named := ""
	if len(args) > 2 {
		named = string(args[2])
	}

	// Only a restore into an empty cluster may get past this switch, because the code below deletes all keys. phaseHeld
	// and phaseReplacing mean that release 0.2.1 has left an in-place restore unfinished.
	namedID := parseRestoreID(named)
	namesInPlace := named != "" && (namedID == inPlace || wasCommitted(s.Settings, namedID))
	phase := parseGated(id).phase
	switch {
	case inPlace != "" && named == "":
		return c.cancelInPlace(inPlace)
	case namesInPlace:
		return c.cancelInPlace(namedID)
	case id == "" && inPlace == "":
		return resp.Err("ERR no restore is under way")
	case named != "" && named != id:
		return errReply(errEnded)
	case phase == phaseHeld:
		_, reply := c.setRestore(id, "")
		return reply
	case phase == phaseReplacing:
		return resp.Err("ERR it is too late to cancel, because keys are already being replaced: " +
			RestoreAdvice(s.Settings))
	}

	if reply := c.stopRestore(id); reply.IsError() {
		return reply
	}
	c.awaitRules() // groups reject FLUSHALL while slots are in transit
	return c.undoRestore(id)
}

var errCancelSuperseded = errors.New(
	"another restore started while this one was being cancelled, or another cancellation did; see phononctl status")

// undoRestore deletes the keys of a stopped restore, and readmits clients. It supersedes any earlier call, whose flush
// could otherwise follow the clients' writes.
func (c *Commands) undoRestore(id string) resp.Value {
	var cancellation string
	s, err := c.State.Change(c.Peers.Ctx, func(s *system.State) error {
		if s.Settings[metadata.RestoreSetting] != id {
			return errCancelSuperseded
		}
		cancellation = strconv.FormatUint(s.Epoch, 10)
		s.Settings[cancellationSetting] = cancellation
		return nil
	})
	if err != nil {
		return errReply(err)
	}

	latest := func(s *system.State) bool {
		return s.Settings[metadata.RestoreSetting] == id && s.Settings[cancellationSetting] == cancellation
	}
	if ownsKeys(s) {
		if reply := c.flushGroups(latest); reply.IsError() {
			return reply
		}
	}
	s, err = c.State.Change(c.Peers.Ctx, func(s *system.State) error {
		if !latest(s) {
			return errCancelSuperseded
		}
		putRestore(s, "")
		return nil
	})
	if err != nil {
		return errReply(err)
	}
	c.State.AwaitAll(c.Peers.Ctx, s.Epoch)
	return resp.OK
}
