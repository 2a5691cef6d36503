package backup

import (
	"fmt"
	"strconv"
	"strings"
	"sync"

	"phonond/cluster/metadata"
	"phonond/cluster/route"
	"phonond/fsm"
	"phonond/fsm/system"
	"phonond/redisproto/resp"
)

// stopped is the setting that has the id of the last restore that was stopped before its end.
const stopped = "restore-stopped"

// PHONON.RESTORE BEGIN id token
func (c *Commands) beginRestore(args [][]byte) resp.Value {
	id := string(args[2])
	token, err := strconv.ParseUint(string(args[3]), 10, 64)
	if err != nil || id == "" {
		return resp.ErrSyntax
	}
	if reply := c.mayLoad(token); reply.IsError() {
		return reply
	}
	old, reply := c.stopEarlier()
	if reply.IsError() {
		return reply
	}
	if reply := c.setRestore(old, id); reply.IsError() {
		return reply
	}
	if old != "" {
		if reply := c.onAllGroups("flushall"); reply.IsError() {
			return reply
		}
	} else if reply := c.refuseKeys(); reply.IsError() { // a client has written after the first look
		if other := c.notThisRestore(id); other.IsError() { // the keys are those of a restore that has begun since
			return other
		}
		c.setRestore(id, "")
		return reply
	}
	return c.beginAbove(token)
}

// mayLoad returns an error if no backup can be loaded now, or none whose highest fencing token is this one.
func (c *Commands) mayLoad(token uint64) resp.Value {
	if _, err := fsm.TokensAbove(token); err != nil {
		return resp.Err("ERR " + err.Error())
	}
	s := c.State.Load()
	if s.Migration != nil {
		return refusal(errMoving)
	}
	if err := metadata.CheckFeatureLevel(s, metadata.RequiredFeatureLevel(fsm.LoadBackup)); err != nil {
		return resp.Err("ERR a backup cannot be restored during this upgrade: " + err.Error())
	}
	return resp.OK
}

// stopEarlier stops the restore under way, and returns its id. If there is none, the id is "", and the cluster has to be empty.
func (c *Commands) stopEarlier() (id string, reply resp.Value) {
	id = c.underWay()
	if err := MayLoad(c.State.Load().Settings); err != nil {
		return id, resp.Err("ERR " + err.Error())
	}
	if id == "" {
		if reply := c.refuseKeys(); reply.IsError() {
			return id, reply
		}
		id = c.underWay() // another one may have begun during this look
	}
	if id != "" {
		reply = c.stopRestore(id)
	}
	return id, reply
}

// underWay returns the id of the restore under way, "" for none.
func (c *Commands) underWay() string { return c.State.Load().Settings[Setting] }

// stopRestore makes all nodes refuse the commands LOAD and END of a restore. When it returns, the nodes have
// stored the blocks that they had accepted before. It returns an error if the restore is complete.
func (c *Commands) stopRestore(id string) resp.Value {
	// Do not change Setting here: END may have changed it already. A node that is down does not
	// matter, since it stores nothing.
	//
	// The second call of Share does not change the setting. Another node may have executed END before
	// it noticed the first call. The second call waits until this node has the state after that END.
	for range 2 {
		if _, err := c.State.Share(c.Peers.Ctx, stopped, id); err != nil {
			return route.ErrorReply(err)
		}
	}
	if c.underWay() != id {
		return resp.Err("ERR the restore that was under way is complete: the cluster has the keys of the backup")
	}
	return resp.OK
}

// setRestore changes the setting on all nodes, unless it is not as before any more: of two restores that begin at once, the second must
// not take what the first has loaded for keys of clients. An error says which nodes have not confirmed it: they
// may still execute commands of clients. The setting is then as before, so that clients do not see what
// an interrupted restore has loaded.
func (c *Commands) setRestore(before, id string) resp.Value {
	switch missing, err := c.swapSetting(before, id); {
	case err != nil:
		return refusal(err)
	case len(missing) > 0 && id != "":
		c.swapSetting(id, before)
		return resp.Err("ERR nothing was restored: these nodes have not confirmed that they reject commands meanwhile: " + strings.Join(missing, ", ") + ". Nodes that have just started may need some seconds: try again")
	}
	return resp.OK
}

// swapSetting changes the setting, unless another restore has begun. When it returns, no node executes a command that the new state does
// not allow, except for those that are missing.
func (c *Commands) swapSetting(before, id string) (missing []string, err error) {
	s, err := c.State.Change(c.Peers.Ctx, func(s *system.State) error {
		switch {
		case s.Settings[Setting] != before, id != "" && s.Settings[InPlaceSetting] != "":
			return ErrEnded
		case id == "":
			delete(s.Settings, Setting)
		default:
			settingsOf(s)[Setting] = id
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	return c.State.AwaitAll(c.Peers.Ctx, s.Epoch), nil
}

// refuseKeys returns an error if the cluster has any key.
func (c *Commands) refuseKeys() resp.Value {
	for _, group := range c.State.Load().RegionNames() {
		for db := range fsm.Databases {
			switch size := c.Router().RunOne(c.Peers.Ctx, db, group, "dbsize"); {
			case size.IsError():
				return size
			case size.Int > 0:
				return resp.Err(fmt.Sprintf("ERR the cluster is not empty: database %d has %d keys in region %s. To put the backup in the place of these keys, use \"phononctl restore --replace\": it first saves them to a file", db, size.Int, group))
			}
		}
	}
	return resp.OK
}

// loading reports whether nodes accept the blocks of a restore.
func loading(s *system.State, id string) bool {
	return s.Settings[Setting] == id && s.Settings[stopped] != id
}

// notThisRestore returns an error unless the restore with this id is under way. phononctl knows the error
// by its first words.
func (c *Commands) notThisRestore(id string) resp.Value {
	if !loading(c.State.Load(), id) {
		return refusal(ErrEnded)
	}
	return resp.OK
}

// loads counts the requests of restores that a node is executing, by the ids of the restores. The zero value
// has none.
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
	if l.byID[id] += requests; l.byID[id] == 0 {
		delete(l.byID, id)
	}
}

// Late reports whether this node is still executing a request of a restore whose blocks are no longer
// accepted.
func (c *Commands) Late(s *system.State) bool {
	c.loads.mu.Lock()
	defer c.loads.mu.Unlock()
	for id := range c.loads.byID {
		if !loading(s, id) {
			return true
		}
	}
	return false
}

// PHONON.RESTORE LOAD id block
func (c *Commands) loadBlock(args [][]byte) resp.Value {
	id := string(args[2])
	if inPlace(args[2]) {
		return c.stageBlock(ID(id), "0", args[3])
	}
	defer c.loads.begin(id)() // before the look at the id: see followUntil
	if reply := c.notThisRestore(id); reply.IsError() {
		return reply
	}
	items, err := fsm.Block(args[3]).Items()
	if err != nil {
		return resp.Err("ERR " + err.Error())
	}
	if metadata.CheckFeatureLevel(c.State.Load(), system.FeatureMerge) != nil {
		return c.sendItems(items, fsm.LoadBackup)
	}
	keys, nodelists := fsm.SplitNodelists(items)
	loaded := c.sendItems(keys, fsm.LoadBackup)
	if loaded.IsError() {
		return loaded
	}
	reply := c.sendItems(nodelists, fsm.RestoreReferences)
	if !reply.IsError() {
		reply.Int += loaded.Int
	}
	return reply
}

// PHONON.RESTORE END id
func (c *Commands) endRestore(args [][]byte) resp.Value {
	if inPlace(args[2]) {
		return c.endInPlace(ID(string(args[2])))
	}
	epoch, reply := c.openAgain(string(args[2]))
	if !reply.IsError() {
		c.State.AwaitAll(c.Peers.Ctx, epoch)
	}
	return reply
}

// openAgain ends a restore, unless it was stopped. It returns the epoch of the state that says so.
func (c *Commands) openAgain(id string) (epoch uint64, reply resp.Value) {
	defer c.loads.begin(id)() // before the look at the id: see followUntil
	if reply := c.notThisRestore(id); reply.IsError() {
		return 0, reply
	}
	epoch, err := c.State.Set(c.Peers.Ctx, Setting, "")
	if err != nil {
		return 0, route.ErrorReply(err)
	}
	return epoch, resp.OK
}

// PHONON.RESTORE CANCEL [id]
func (c *Commands) cancelRestore(args [][]byte) resp.Value {
	s, err := c.State.Latest(c.Peers.Ctx)
	if err != nil {
		return refusal(err)
	}
	id, inPlace, named := s.Settings[Setting], InPlaceOf(s.Settings).ID, ""
	if len(args) > 2 {
		named = string(args[2])
	}
	switch phase := Parse(id).Phase; {
	case inPlace != "" && named == "":
		return c.cancelInPlace(inPlace)
	case named != "" && (ID(named) == inPlace || WasCommitted(s.Settings, ID(named))):
		return c.cancelInPlace(ID(named))
	case id == "" && inPlace == "":
		return resp.Err("ERR no restore is under way")
	case named != "" && named != id:
		return refusal(ErrEnded)
	case phase == Held:
		return c.setRestore(id, "")
	case phase == Replacing:
		return resp.Err("ERR some keys are missing: " + Advice(s.Settings))
	}
	if reply := c.stopRestore(id); reply.IsError() {
		return reply
	}
	if reply := c.onAllGroups("flushall"); reply.IsError() {
		return reply
	}
	if c.underWay() != id {
		return resp.Err("ERR another restore has begun since")
	}
	return c.setRestore(id, "")
}
