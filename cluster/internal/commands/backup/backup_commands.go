package backup

import (
	"bytes"
	"encoding/json"
	"fmt"
	"strconv"
	"strings"
	"time"

	"phonond/cluster/internal/control/metadata"
	"phonond/cluster/internal/route"
	"phonond/fsm"
	"phonond/redisproto/resp"
)

// A client reads a group's backup through a reader: a snapshot that stays in memory on the node that led the group when
// it was opened. The reader's name includes that node, so any node can forward READ and CLOSE to it.

// OpenReader registers a reader for b and returns the reply to backup.open. It is called on the group's leader.
func (c *Commands) OpenReader(b fsm.Backup) resp.Value {
	o := b.Ownership()
	ownership, err := json.Marshal(o)
	if err != nil {
		return resp.ErrInternal
	}
	return resp.Fields(
		"reader", c.Peers.Self+"/"+c.Readers.Add(b),
		"keys", b.Keys(),
		"time-ms", b.Time(),
		"token", b.LastToken(),
		"group", o.Group,
		"ownership", string(ownership),
	)
}

// checkNotRestoring replies with an error while a restore shuts clients out, unless the optional argument is its id.
func (c *Commands) checkNotRestoring(optional [][]byte) resp.Value {
	if id := c.currentRestore(); id != "" && (len(optional) == 0 || string(optional[0]) != id) {
		return resp.Err("ERR the cluster's data is incomplete or about to be replaced, because a backup is being restored: see phononctl status")
	}
	return resp.OK
}

// readerOperation is what a request asks of a reader.
type readerOperation int

const (
	readBlock readerOperation = iota
	restrictReader
	closeReader
)

// readerRequest is the request of the "backup" RPC. It has no field for the operation, so only the three constructors
// below and [readerRequest.operation] know how the fields imply it.
type readerRequest struct {
	Reader string          `json:"reader"`
	Number int             `json:"number"`        // the block to read, from 1
	Cut    []fsm.Ownership `json:"cut,omitempty"` // see [Readers.Restrict]
}

func readRequest(reader string, number int) readerRequest {
	return readerRequest{Reader: reader, Number: number}
}

// restrictRequest needs a cut that is not empty.
func restrictRequest(reader string, cut []fsm.Ownership) readerRequest {
	return readerRequest{Reader: reader, Cut: cut}
}

func closeRequest(reader string) readerRequest { return readerRequest{Reader: reader} }

func (q readerRequest) operation() readerOperation {
	switch {
	case q.Cut != nil:
		return restrictReader
	case q.Number != 0:
		return readBlock
	}
	return closeReader
}

// handleReader serves a [readerRequest]. Only a read has a reply: a block, or nothing after the last block.
func (c *Commands) handleReader(in []byte) ([]byte, error) {
	var q readerRequest
	if err := json.Unmarshal(in, &q); err != nil {
		return nil, err
	}
	switch q.operation() {
	case restrictReader:
		return nil, c.Readers.Restrict(q.Reader, q.Cut)
	case closeReader:
		c.Readers.Close(q.Reader)
		return nil, nil
	default:
		return c.Readers.Read(c.Peers.Ctx, q.Reader, q.Number)
	}
}

// callReader sends a request to the node that holds the reader, whose name has the form node/id.
func (c *Commands) callReader(q readerRequest) resp.Value {
	var node string
	node, q.Reader, _ = strings.Cut(q.Reader, "/")
	in, err := json.Marshal(q)
	if err != nil {
		return resp.ErrInternal
	}
	block, err := c.Peers.Call(c.Peers.Ctx, node, "backup", in)
	switch {
	case err != nil:
		return resp.Err(fmt.Sprintf(
			"ERR the snapshot for this backup is gone from node %q: it was idle for a minute, or the node is down or has restarted",
			node))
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
	return c.callReader(readRequest(string(args[2]), number))
}

// close implements PHONON.BACKUP CLOSE reader.
func (c *Commands) close(args [][]byte) resp.Value {
	if reply := c.callReader(closeRequest(string(args[2]))); reply.IsError() {
		return reply
	}
	return resp.OK
}

// recordBackup implements PHONON.BACKUP DONE unix-time-milliseconds.
func (c *Commands) recordBackup(args [][]byte) resp.Value {
	if ms, err := strconv.ParseInt(string(args[2]), 10, 64); err != nil || ms < 0 {
		return resp.ErrNotInteger
	}
	if err := c.State.Share(c.Peers.Ctx, metadata.LastBackupSetting, string(args[2])); err != nil {
		return route.ErrorReply(err)
	}
	return resp.OK
}

// nightly implements PHONON.BACKUP NIGHTLY [LOCAL] [DONE].
func (c *Commands) nightly(args [][]byte) resp.Value {
	setting, options := parseNightly(args)
	switch {
	case len(options) == 0:
		return c.nightlyAge(setting)
	case len(options) > 1 || !bytes.EqualFold(options[0], []byte("DONE")):
		return resp.ErrSyntax
	}
	if _, err := c.State.Set(c.Peers.Ctx, setting, strconv.FormatInt(time.Now().UnixMilli(), 10)); err != nil {
		return route.ErrorReply(err)
	}
	return resp.OK
}

// parseNightly returns the setting that a call selects, and its other options.
func parseNightly(args [][]byte) (setting string, options [][]byte) {
	if len(args) > 2 && bytes.EqualFold(args[2], []byte("LOCAL")) {
		return metadata.LastLocalSetting, args[3:]
	}
	return metadata.LastUploadSetting, args[2:]
}

func recordsNightly(args [][]byte) bool {
	_, options := parseNightly(args)
	return len(options) > 0
}

// nightlyAge replies with the milliseconds since the time in setting, or with null if there is none. It reads
// linearizably, because the next holder of the job's lock must see the previous holder's record.
func (c *Commands) nightlyAge(setting string) resp.Value {
	s, err := c.State.Latest(c.Peers.Ctx)
	if err != nil {
		return route.ErrorReply(err)
	}
	ms, err := strconv.ParseInt(s.Settings[setting], 10, 64)
	if err != nil {
		return resp.Null
	}
	return resp.Int64(time.Now().UnixMilli() - ms)
}
