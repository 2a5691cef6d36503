package raftshim

import (
	"fmt"
	"maps"
	"sync"

	"github.com/hashicorp/raft"
)

// StubThreshold is the size in bytes from which raft sees a log entry as a stub, without its data. A full batch
// of maxAppendEntries smaller entries fits into one message.
const StubThreshold = MaxMessageBytes / maxAppendEntries

// stubMarker marks an entry as a stub: the index and term of a command, without its data.
var stubMarker = []byte("outlined")

// stubLog is a log store that hands raft large commands as stubs. Raft reads up to 512 entries per
// AppendEntries request and per apply batch, which could take gigabytes, yet needs only their indexes and
// terms. [transport] and the state machine load each command's data on demand.
type stubLog struct {
	raft.LogStore

	mu       sync.Mutex
	terms    map[uint64]uint64 // terms of the large commands read so far, by index
	removals int               // number of DeleteRange calls
}

func newStubLog(logs raft.LogStore) *stubLog {
	return &stubLog{LogStore: logs, terms: map[uint64]uint64{}}
}

// GetLog reads an entry, or its stub if it is a large command.
func (o *stubLog) GetLog(index uint64, l *raft.Log) error {
	o.mu.Lock()
	term, known := o.terms[index]
	removals := o.removals
	o.mu.Unlock()

	if !known {
		if err := o.LogStore.GetLog(index, l); err != nil {
			return err
		}
		if l.Type != raft.LogCommand || len(l.Data) < StubThreshold {
			return nil
		}
		term = l.Term
		o.mu.Lock()
		if o.removals == removals {
			// Cache the term only if no DeleteRange has run meanwhile, which may have replaced the entry.
			o.terms[index] = term
		}
		o.mu.Unlock()
	}
	*l = raft.Log{Index: index, Term: term, Type: raft.LogCommand, Extensions: stubMarker}
	return nil
}

// DeleteRange removes a prefix or a suffix of the log.
func (o *stubLog) DeleteRange(from, to uint64) error {
	err := o.LogStore.DeleteRange(from, to)
	o.mu.Lock()
	defer o.mu.Unlock()
	o.removals++
	maps.DeleteFunc(o.terms, func(index, _ uint64) bool { return from <= index && index <= to })
	return err
}

// expand returns l with its data, which it reads from the log if l is a stub.
func (o *stubLog) expand(l *raft.Log) (*raft.Log, error) {
	if len(l.Extensions) == 0 {
		return l, nil
	}
	read := new(raft.Log)
	if err := o.LogStore.GetLog(l.Index, read); err != nil {
		return nil, fmt.Errorf("entry %d: %w", l.Index, err)
	}
	if read.Term != l.Term {
		return nil, fmt.Errorf("entry %d of term %d was overwritten in term %d", l.Index, l.Term, read.Term)
	}
	return read, nil
}
