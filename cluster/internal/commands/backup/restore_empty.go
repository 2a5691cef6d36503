package backup

import (
	"fmt"
	"strconv"
	"strings"
	"sync"

	"phonond/cluster/internal/control/metadata"
	"phonond/fsm"
	"phonond/fsm/system"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// This file restores a backup into an empty cluster. BEGIN stores the restore's id in [metadata.RestoreSetting], which
// makes every node reject data commands. LOAD writes the backup's blocks directly into the groups, and END removes the
// setting. Once BEGIN has found the cluster empty with clients shut out, all keys belong to the restore. CANCEL, or the
// BEGIN of a rerun, can then undo it with FLUSHALL.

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

	s, reply := c.setRestore(old, id)
	switch {
	case reply.IsError():
	case ownsKeys(s):
		reply = c.flushGroups(func(s *system.State) bool { return loading(s, id) })
	default:
		reply = c.confirmEmpty(id)
	}
	if reply.IsError() {
		return reply
	}
	return c.raiseTokens(strconv.AppendUint(nil, token, 10), afterRestore)
}

// confirmEmpty makes a restore the owner of all keys. It ends the restore instead if a client has written after the
// first emptiness check, before clients were shut out.
func (c *Commands) confirmEmpty(id string) resp.Value {
	if reply := c.requireEmpty(); reply.IsError() {
		if other := c.checkLoading(id); other.IsError() {
			// The keys found were loaded by a newer restore, which has superseded this one.
			return other
		}
		c.revertRestore(id, "")
		return reply
	}
	s, err := c.changeWhileLoading(id, func(s *system.State) error {
		delete(s.Settings, uncheckedSetting)
		return nil
	})
	if err != nil {
		return errReply(err)
	}
	return c.awaitOrRevert(s, "") // a recovery from a node that missed this would take loaded keys for the clients'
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
	s, err := c.State.Change(c.Peers.Ctx, func(s *system.State) error {
		if s.Settings[metadata.RestoreSetting] == id { // a delayed marker must not replace that of a later restore
			s.Settings[stoppedSetting] = id
		}
		return nil
	})
	if err != nil {
		return errReply(err)
	}
	// Silent nodes need not confirm, because [Commands.flushGroups] fences off their blocks.
	c.State.AwaitResponsive(c.Peers.Ctx, s.Epoch)
	if c.currentRestore() != id {
		return resp.Err("ERR the previous restore completed before it could be stopped: the cluster holds the keys of its backup")
	}
	return resp.OK
}

// setRestore changes RestoreSetting from the value before to id on all nodes, and returns the new metadata. It uses
// compare-and-swap, so that of two concurrent restores the later cannot mistake the earlier one's keys for client data.
func (c *Commands) setRestore(before, id string) (*system.State, resp.Value) {
	s, err := c.State.Change(c.Peers.Ctx, func(s *system.State) error {
		switch {
		case s.Settings[metadata.RestoreSetting] != before, id != "" && s.Settings[inPlaceSetting] != "":
			return errEnded
		case id != "" && s.Settings[stoppedSetting] == id:
			return errEnded
		case id != "" && s.Migration != nil:
			return errMoving
		}
		putRestore(s, id)
		return nil
	})
	if err != nil {
		return nil, errReply(err)
	}
	return s, c.awaitOrRevert(s, before)
}

// awaitOrRevert waits until all nodes have applied s. A node that does not confirm may still be serving clients. The
// reply then names it, and RestoreSetting goes back to before, so that the keys of an interrupted restore stay hidden.
func (c *Commands) awaitOrRevert(s *system.State, before string) resp.Value {
	id := s.Settings[metadata.RestoreSetting]
	if missing := c.State.AwaitAll(c.Peers.Ctx, s.Epoch); len(missing) > 0 && id != "" {
		c.revertRestore(id, before)
		return resp.Err("ERR nothing was restored: these nodes have not confirmed that they will reject clients during the restore: " +
			strings.Join(missing, ", ") + ". Nodes that have just started may need a few seconds: try again")
	}
	return resp.OK
}

// revertRestore undoes the change of RestoreSetting from before to id. If it fails, status shows the restore.
// A restore that has been stopped is ended by whoever stopped it.
func (c *Commands) revertRestore(id, before string) {
	s, err := c.changeWhileLoading(id, func(s *system.State) error {
		putRestore(s, before)
		return nil
	})
	if err == nil {
		c.State.AwaitAll(c.Peers.Ctx, s.Epoch)
	}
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

// checkLoading replies with an error unless the restore with this id is in progress. phononctl matches on the
// error's first words.
func (c *Commands) checkLoading(id string) resp.Value {
	if !loading(c.State.Load(), id) {
		return errReply(errEnded)
	}
	return resp.OK
}

// changeWhileLoading changes the metadata, or returns [errEnded] if the restore has been stopped or has ended.
func (c *Commands) changeWhileLoading(id string, change func(*system.State) error) (*system.State, error) {
	return c.State.Change(c.Peers.Ctx, func(s *system.State) error {
		if !loading(s, id) {
			return errEnded
		}
		return change(s)
	})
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
	s, err := c.changeWhileLoading(id, func(s *system.State) error {
		putRestore(s, "")
		return c.recordSource(s, id)
	})
	if err != nil {
		return errReply(err)
	}
	c.State.AwaitAll(c.Peers.Ctx, s.Epoch)
	return resp.OK
}
