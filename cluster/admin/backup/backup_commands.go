package backup

import (
	"encoding/json"
	"fmt"
	"strconv"
	"strings"
	"time"

	"phonond/cluster/route"
	"phonond/fsm"
	"phonond/fsm/system"
	"phonond/redisproto/resp"
)

// setting is the setting of the system group that has the time of the last backup, in Unix ms.
const setting = "backup"

// Keep is called on the leader of a group for backup.open.
func (c *Commands) Keep(b *fsm.Backup) resp.Value {
	return resp.Fields("reader", c.Peers.Self+"/"+c.Readers.Add(b), "keys", b.Keys(), "time-ms", b.Time(), "token", b.LastToken())
}

// PHONON.BACKUP OPEN region [restore-id]
//
// Only a restore that names itself may read a cluster that is closed.
func (c *Commands) open(args [][]byte) resp.Value {
	if reply := c.unknownRegion(args[2]); reply.IsError() {
		return reply
	}
	if id := c.underWay(); id != "" && (len(args) < 4 || string(args[3]) != id) {
		return resp.Err("ERR the cluster has only a part of its keys, or is about to get others, because a backup is being restored: phononctl status says more")
	}
	return c.Router().RunOne(c.Peers.Ctx, 0, string(args[2]), fsm.OpenBackup)
}

// query asks the node that has a reader for a block, or to close the reader if Number is 0.
type query struct {
	Reader string `json:"reader"`
	Number int    `json:"number"`
}

// answer returns a block, or nothing after the last one.
func (c *Commands) answer(in []byte) ([]byte, error) {
	var q query
	if err := json.Unmarshal(in, &q); err != nil {
		return nil, err
	}
	if q.Number == 0 {
		c.Readers.Close(q.Reader)
		return nil, nil
	}
	return c.Readers.Read(q.Reader, q.Number)
}

// ask asks the node that has the reader.
func (c *Commands) ask(reader string, number int) resp.Value {
	node, id, _ := strings.Cut(reader, "/")
	in, err := json.Marshal(query{id, number})
	if err != nil {
		return resp.ErrInternal
	}
	block, err := c.Peers.Call(c.Peers.Ctx, node, "backup", in)
	switch {
	case err != nil:
		return resp.Err(fmt.Sprintf("ERR the content of the group for this backup is not on node %q any more: it was not read for a minute, or the node is down or has restarted", node))
	case len(block) == 0:
		return resp.Null
	}
	return resp.Str(string(block))
}

// PHONON.BACKUP READ reader number
func (c *Commands) read(args [][]byte) resp.Value {
	number, err := strconv.Atoi(string(args[3]))
	if err != nil || number < 1 {
		return resp.ErrNotInteger
	}
	return c.ask(string(args[2]), number)
}

// PHONON.BACKUP CLOSE reader
func (c *Commands) close(args [][]byte) resp.Value {
	if reply := c.ask(string(args[2]), 0); reply.IsError() {
		return reply
	}
	return resp.OK
}

// PHONON.BACKUP DONE unix-time-milliseconds
func (c *Commands) note(args [][]byte) resp.Value {
	if ms, err := strconv.ParseInt(string(args[2]), 10, 64); err != nil || ms < 0 {
		return resp.ErrNotInteger
	}
	if _, err := c.State.Share(c.Peers.Ctx, setting, string(args[2])); err != nil {
		return route.ErrorReply(err)
	}
	return resp.OK
}

// Last returns when the last good backup was made, the zero time if there is none. The state is nil before the node knows one.
func Last(s *system.State) time.Time {
	if s != nil {
		if ms, err := strconv.ParseInt(s.Settings[setting], 10, 64); err == nil {
			return time.UnixMilli(ms)
		}
	}
	return time.Time{}
}
