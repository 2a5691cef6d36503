package backup

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
	"sync"

	"phonond/cluster/internal/control/metadata"
	"phonond/cluster/internal/route"
	"phonond/fsm"
	"phonond/fsm/system"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// This file restores a backup into an empty cluster. BEGIN stores the restore's id in [metadata.RestoreSetting], which
// makes every node reject data commands. LOAD writes the backup's blocks directly into the groups, and END removes the
// setting. The cluster was empty and clients are shut out, so all keys belong to the restore. CANCEL, or the BEGIN of a
// rerun, can therefore undo an interrupted restore with FLUSHALL.

// stoppedSetting holds the id of the last restore that was stopped before it finished.
const stoppedSetting = "restore-stopped"

// cancellationSetting identifies the latest CANCEL, which alone may flush the groups and readmit clients.
const cancellationSetting = "restore-cancellation"

// beginRestore implements PHONON.RESTORE BEGIN id token.
func (c *Commands) beginRestore(args [][]byte) resp.Value {
	id := string(args[2])
	token, err := strconv.ParseUint(string(args[3]), 10, 64)
	if err != nil || id == "" {
		return resp.ErrSyntax
	}
	c.refresh() // a rerun may reach a node that has not learned of the interrupted restore yet
	if reply := c.checkLoad(token); reply.IsError() {
		return reply
	}

	old, reply := c.stopEarlier()
	if reply.IsError() {
		return reply
	}
	if !c.awaitRules() {
		return errAdoptingRules
	}

	if reply := c.setRestore(old, id); reply.IsError() {
		return reply
	}
	if old != "" {
		if reply := c.flushGroups(func(s *system.State) bool { return loading(s, id) }); reply.IsError() {
			return reply
		}
	} else if reply := c.requireEmpty(); reply.IsError() {
		// A client may have written after the first emptiness check, before clients were shut out.
		if other := c.checkLoading(id); other.IsError() {
			// The keys found were loaded by a newer restore, which has superseded this one.
			return other
		}
		c.setRestore(id, "")
		return reply
	}
	return c.raiseTokens(strconv.AppendUint(nil, token, 10), afterRestore)
}

// checkLoad replies with an error if a backup with the given highest fencing token cannot be loaded.
func (c *Commands) checkLoad(token uint64) resp.Value {
	if _, err := fsm.TokensAbove(token); err != nil {
		return resp.Err("ERR " + err.Error())
	}
	s := c.State.Load()
	// A migration forbids a restore, unless an interrupted restore has started it to apply the backup's placement
	// rules. The caller waits for that one to end.
	if s.Migration != nil && s.Settings[metadata.RestoreSetting] == "" {
		return errReply(errMoving)
	}
	if err := legacyCheckRestore(s); err != nil {
		return resp.Err("ERR a backup cannot be restored during this upgrade: " + err.Error())
	}
	return resp.OK
}

// stopEarlier stops the restore in progress and returns its id. If there is none, it returns "" and requires
// the cluster to be empty.
func (c *Commands) stopEarlier() (id string, reply resp.Value) {
	id = c.currentRestore()
	if err := checkNoInPlace(c.State.Load().Settings); err != nil {
		return id, resp.Err("ERR " + err.Error())
	}
	if id == "" {
		if reply := c.requireEmpty(); reply.IsError() {
			return id, reply
		}
		id = c.currentRestore() // another restore may have started during the check
	}
	if id != "" {
		reply = c.stopRestore(id)
	}
	return id, reply
}

// currentRestore returns the id of the restore that is shutting clients out, or "".
func (c *Commands) currentRestore() string { return c.State.Load().Settings[metadata.RestoreSetting] }

// stopRestore makes all nodes reject LOAD and END for a restore, and waits until they have stored the blocks
// that they already accepted. It replies with an error if the restore has completed.
func (c *Commands) stopRestore(id string) resp.Value {
	// Do not change RestoreSetting here: PHONON.RESTORE END may already have changed it. Nodes that are silent need
	// not confirm, because [Commands.flushGroups] fences off their blocks.
	//
	// The stop marker is written twice. Another node may have run END just before it saw the first write; the
	// second write waits until this node has the metadata that END wrote.
	for range 2 {
		if err := c.State.Share(c.Peers.Ctx, stoppedSetting, id); err != nil {
			return route.ErrorReply(err)
		}
	}
	if c.currentRestore() != id {
		return resp.Err("ERR the previous restore completed before it could be stopped: the cluster holds the keys of its backup")
	}
	return resp.OK
}

// setRestore changes RestoreSetting from the value before to id on all nodes. It uses compare-and-swap, so that
// of two concurrent restores the later cannot mistake the earlier one's keys for client data. A node that does
// not confirm may still be serving clients; setRestore then names it in an error reply and reverts the setting,
// so that the keys of an interrupted restore stay hidden.
func (c *Commands) setRestore(before, id string) resp.Value {
	switch missing, err := c.swapSetting(before, id); {
	case err != nil:
		return errReply(err)
	case len(missing) > 0 && id != "":
		c.swapSetting(id, before)
		return resp.Err("ERR nothing was restored: these nodes have not confirmed that they will reject clients during the restore: " +
			strings.Join(missing, ", ") + ". Nodes that have just started may need a few seconds: try again")
	}
	return resp.OK
}

// swapSetting changes RestoreSetting from the value before to id, unless another restore has started. It
// returns the nodes that have not confirmed, which may still be running commands that the new value forbids.
func (c *Commands) swapSetting(before, id string) (missing []string, err error) {
	s, err := c.State.Change(c.Peers.Ctx, func(s *system.State) error {
		switch {
		case s.Settings[metadata.RestoreSetting] != before, id != "" && s.Settings[inPlaceSetting] != "":
			return errEnded
		case id != "" && s.Migration != nil:
			return errMoving
		case id == "":
			delete(s.Settings, metadata.RestoreSetting)
		default:
			settingsOf(s)[metadata.RestoreSetting] = id
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	return c.State.AwaitAll(c.Peers.Ctx, s.Epoch), nil
}

// requireEmpty replies with an error if the cluster holds any key.
func (c *Commands) requireEmpty() resp.Value {
	for _, group := range c.State.Load().RegionNames() {
		for db := range command.Databases {
			switch size := c.Router.Get().RunOne(c.Peers.Ctx, db, group, "dbsize"); {
			case size.IsError():
				return size
			case size.Int > 0:
				noun := "keys"
				if size.Int == 1 {
					noun = "key"
				}
				return resp.Err(fmt.Sprintf("ERR the cluster is not empty: database %d has %d %s in region %s. "+
					`To replace the cluster's keys with the backup, use "phononctl restore --replace": `+
					"it first saves them to a file. Add --with-users to restore the backup's users and settings too",
					db, size.Int, noun, group))
			}
		}
	}
	return resp.OK
}

// loading reports whether nodes accept the blocks of the restore with this id.
func loading(s *system.State, id string) bool {
	return s.Settings[metadata.RestoreSetting] == id && s.Settings[stoppedSetting] != id
}

// checkLoading replies with an error unless the restore with this id is in progress. phononctl matches on the
// error's first words.
func (c *Commands) checkLoading(id string) resp.Value {
	if !loading(c.State.Load(), id) {
		return errReply(errEnded)
	}
	return resp.OK
}

// loads counts the restore requests in flight on this node, by restore id. The zero value is ready to use.
type loads struct {
	mu   sync.Mutex
	byID map[string]int
}

// begin counts a request until end is called.
func (l *loads) begin(id string) (end func()) {
	l.add(id, 1)
	return func() { l.add(id, -1) }
}

func (l *loads) add(id string, requests int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.byID == nil {
		l.byID = map[string]int{}
	}
	l.byID[id] += requests
	if l.byID[id] == 0 {
		delete(l.byID, id)
	}
}

// HasStaleLoads reports whether this node still runs a request of a restore that s marks as stopped. The node does not
// confirm s until that request has ended, so that its keys cannot arrive after the FLUSHALL.
func (c *Commands) HasStaleLoads(s *system.State) bool {
	c.loads.mu.Lock()
	defer c.loads.mu.Unlock()
	for id := range c.loads.byID {
		if !loading(s, id) {
			return true
		}
	}
	return false
}

// loadBlock implements PHONON.RESTORE LOAD id block.
func (c *Commands) loadBlock(args [][]byte) resp.Value {
	id := string(args[2])
	if legacyHoldID(args[2]) {
		return c.stageBlock(parseRestoreID(id), "0", args[3])
	}
	defer c.loads.begin(id)() // count the request before checking the restore id, so that HasStaleLoads cannot miss it
	if reply := c.checkLoading(id); reply.IsError() {
		return reply
	}
	if c.Table.Load().Migrating() {
		return errAdoptingRules
	}

	items, err := fsm.Block(args[3]).Items()
	if err != nil {
		return resp.Err("ERR " + err.Error())
	}
	if legacyNoReferences(c.State.Load()) {
		return c.sendItems(items, fsm.LoadBackup)
	}

	// A node list holds the references to a resource. Restoring it may queue the resource's record as a completion, so
	// the other keys, which include that record, go first.
	keys, nodelists := fsm.SplitNodelists(items)
	loaded := c.loadItems(id, fsm.RestoreKeys, keys)
	if loaded.IsError() {
		return loaded
	}
	reply := c.loadItems(id, fsm.RestoreNodelists, nodelists)
	if !reply.IsError() {
		reply.Int += loaded.Int
	}
	return reply
}

// endRestore implements PHONON.RESTORE END id. It readmits clients, unless the restore was stopped.
func (c *Commands) endRestore(args [][]byte) resp.Value {
	id := string(args[2])
	if legacyHoldID(args[2]) {
		return c.endInPlace(parseRestoreID(id))
	}
	s, err := c.State.Change(c.Peers.Ctx, func(s *system.State) error {
		if !loading(s, id) {
			return errEnded
		}
		delete(s.Settings, metadata.RestoreSetting)
		return c.recordSource(s, id)
	})
	if err != nil {
		return errReply(err)
	}
	c.State.AwaitAll(c.Peers.Ctx, s.Epoch)
	return resp.OK
}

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
		return c.setRestore(id, "")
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
	_, err := c.State.Change(c.Peers.Ctx, func(s *system.State) error {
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
	if reply := c.flushGroups(latest); reply.IsError() {
		return reply
	}
	s, err := c.State.Change(c.Peers.Ctx, func(s *system.State) error {
		if !latest(s) {
			return errCancelSuperseded
		}
		delete(s.Settings, metadata.RestoreSetting)
		delete(s.Settings, cancellationSetting)
		return nil
	})
	if err != nil {
		return errReply(err)
	}
	c.State.AwaitAll(c.Peers.Ctx, s.Epoch)
	return resp.OK
}
