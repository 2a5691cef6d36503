package applied

import (
	"encoding/binary"
	"errors"
	"hash/crc32"

	"github.com/hashicorp/raft"

	"phonond/cluster/internal/group/raftshim"
	"phonond/cluster/internal/group/storage"
	"phonond/fsm"
	"phonond/fsm/oplog"
)

// Result is what applying an entry returns, through raft, to the entry's proposer.
type Result struct {
	Outcomes []fsm.Outcome
	Void     bool // the entry was proposed in another term or epoch, and not applied
}

// ErrChecksum is returned for an entry with a wrong checksum.
var ErrChecksum = errors.New("checksum mismatch, the log is damaged: " + storage.DamageAdvice)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// AppendChecksum appends a checksum to an entry. The log store does not verify the entries that it
// reads, and nothing else would notice a damaged entry before it is applied.
func AppendChecksum(entry []byte) []byte {
	return binary.BigEndian.AppendUint32(entry, crc32.Checksum(entry, castagnoli))
}

// DecodeChecked verifies the checksum of an entry and decodes it.
func DecodeChecked(data []byte) (*oplog.Entry, error) { return decodeChecked(data, oplog.DecodeEntry) }

func decodeChecked(data []byte, decode func([]byte) (*oplog.Entry, error)) (*oplog.Entry, error) {
	if len(data) < 4 {
		return nil, ErrChecksum
	}
	entry := data[:len(data)-4]
	sum := binary.BigEndian.Uint32(data[len(data)-4:])
	if crc32.Checksum(entry, castagnoli) != sum {
		return nil, ErrChecksum
	}
	return decode(entry)
}

// Decode decodes a command of r's log, and also returns its size in the log.
func Decode(r *raftshim.Raft, l *raft.Log) (e *oplog.Entry, size int, err error) {
	return DecodeWith(r, l, oplog.DecodeEntry)
}

// DecodeWith is like [Decode], with another function than [oplog.DecodeEntry].
func DecodeWith(
	r *raftshim.Raft, l *raft.Log, decode func([]byte) (*oplog.Entry, error),
) (e *oplog.Entry, size int, err error) {
	complete, err := r.Expand(l)
	if err != nil {
		return nil, 0, err
	}
	e, err = decodeChecked(complete.Data, decode)
	return e, len(complete.Data), err
}
