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

// lastBackupSetting holds the time of the last successful backup, in Unix ms.
const lastBackupSetting = "backup"

// OpenReader registers a reader for b and returns the reply to backup.open. It is called on the group's leader.
func (c *Commands) OpenReader(b fsm.Backup) resp.Value {
	return resp.Fields("reader", c.Peers.Self+"/"+c.Readers.Add(b), "keys", b.Keys(), "time-ms", b.Time(), "token", b.LastToken())
}

// open implements PHONON.BACKUP OPEN region [restore-id].
//
// While a restore shuts clients out, a backup can be taken only with that restore's id.
func (c *Commands) open(args [][]byte) resp.Value {
	if reply := c.unknownRegion(args[2]); reply.IsError() {
		return reply
	}
	if id := c.currentRestore(); id != "" && (len(args) < 4 || string(args[3]) != id) {
		return resp.Err("ERR the cluster's data is incomplete or about to be replaced, because a backup is being restored: see phononctl status")
	}
	return c.Router().RunOne(c.Peers.Ctx, 0, string(args[2]), fsm.OpenBackup)
}

// readRequest is the request of the "backup" RPC. It reads block Number, or closes the reader if Number is 0.
type readRequest struct {
	Reader string `json:"reader"`
	Number int    `json:"number"`
}

// handleRead returns a block, or an empty reply after the last block.
func (c *Commands) handleRead(in []byte) ([]byte, error) {
	var q readRequest
	if err := json.Unmarshal(in, &q); err != nil {
		return nil, err
	}
	if q.Number == 0 {
		c.Readers.Close(q.Reader)
		return nil, nil
	}
	return c.Readers.Read(q.Reader, q.Number)
}

// callReader sends a readRequest to the node that holds the reader.
func (c *Commands) callReader(reader string, number int) resp.Value {
	node, id, _ := strings.Cut(reader, "/")
	in, err := json.Marshal(readRequest{id, number})
	if err != nil {
		return resp.ErrInternal
	}
	block, err := c.Peers.Call(c.Peers.Ctx, node, "backup", in)
	switch {
	case err != nil:
		return resp.Err(fmt.Sprintf("ERR the snapshot for this backup is gone from node %q: it was idle for a minute, or the node is down or has restarted", node))
	case len(block) == 0:
		return resp.Null
	}
	return resp.Str(string(block))
}

// read implements PHONON.BACKUP READ reader number.
func (c *Commands) read(args [][]byte) resp.Value {
	number, err := strconv.Atoi(string(args[3]))
	if err != nil || number < 1 {
		return resp.ErrNotInteger
	}
	return c.callReader(string(args[2]), number)
}

// close implements PHONON.BACKUP CLOSE reader.
func (c *Commands) close(args [][]byte) resp.Value {
	if reply := c.callReader(string(args[2]), 0); reply.IsError() {
		return reply
	}
	return resp.OK
}

// recordBackup implements PHONON.BACKUP DONE unix-time-milliseconds.
func (c *Commands) recordBackup(args [][]byte) resp.Value {
	if ms, err := strconv.ParseInt(string(args[2]), 10, 64); err != nil || ms < 0 {
		return resp.ErrNotInteger
	}
	if _, err := c.State.Share(c.Peers.Ctx, lastBackupSetting, string(args[2])); err != nil {
		return route.ErrorReply(err)
	}
	return resp.OK
}

// LastBackup returns the time of the last successful backup, or the zero time if there is none or s is nil.
func LastBackup(s *system.State) time.Time {
	if s != nil {
		if ms, err := strconv.ParseInt(s.Settings[lastBackupSetting], 10, 64); err == nil {
			return time.UnixMilli(ms)
		}
	}
	return time.Time{}
}
