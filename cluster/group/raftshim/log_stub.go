package raftshim

import (
	"fmt"
	"maps"
	"sync"

	"github.com/hashicorp/raft"
)

// StubThreshold is a size in bytes. If a command has this size or more, raft gets only its outline.
// Raft reads up to maxAppendEntries entries for one message. If all of them are smaller than
// StubThreshold, they fit into the message.
const StubThreshold = MaxMessageBytes / maxAppendEntries

// stubMarker marks an entry as the outline of a command. An outline has the index and the term of the
// command, but not its data.
var stubMarker = []byte("outlined")

// stubLog is a log store from which raft reads large commands as outlines. Raft reads up to 512
// entries for each message to a follower, and for each batch that it applies. With their data,
// these entries could take gigabytes of memory. Raft itself needs only their indexes and terms.
// [transport] and [raftFSM] read the data of each command when they need it.
type stubLog struct {
	raft.LogStore

	mu       sync.Mutex
	terms    map[uint64]uint64 // the terms of large commands that were read before, by index
	removals int               // how often entries were removed from the log
}

func newStubLog(logs raft.LogStore) *stubLog {
	return &stubLog{LogStore: logs, terms: map[uint64]uint64{}}
}

// GetLog reads an entry. For a large command it returns only the outline.
func (o *stubLog) GetLog(index uint64, l *raft.Log) error {
	o.mu.Lock()
	term, known := o.terms[index]
	removals := o.removals
	o.mu.Unlock()
	if !known {
		if err := o.LogStore.GetLog(index, l); err != nil || l.Type != raft.LogCommand || len(l.Data) < StubThreshold {
			return err
		}
		term = l.Term
		o.mu.Lock()
		if o.removals == removals { // otherwise the log may have another leader's entry at this index by now
			o.terms[index] = term
		}
		o.mu.Unlock()
	}
	*l = raft.Log{Index: index, Term: term, Type: raft.LogCommand, Extensions: stubMarker}
	return nil
}

// DeleteRange removes the oldest entries, or the newest.
func (o *stubLog) DeleteRange(from, to uint64) error {
	err := o.LogStore.DeleteRange(from, to)
	o.mu.Lock()
	defer o.mu.Unlock()
	o.removals++
	maps.DeleteFunc(o.terms, func(index, _ uint64) bool { return from <= index && index <= to })
	return err
}

// expand returns an entry with its data. If l is an outline, whole reads the entry again.
func (o *stubLog) expand(l *raft.Log) (*raft.Log, error) {
	if len(l.Extensions) == 0 {
		return l, nil
	}
	read := new(raft.Log)
	if err := o.LogStore.GetLog(l.Index, read); err != nil {
		return nil, fmt.Errorf("entry %d: %w", l.Index, err)
	}
	if read.Term != l.Term {
		return nil, fmt.Errorf("entry %d of term %d was replaced by one of term %d", l.Index, l.Term, read.Term)
	}
	return read, nil
}
