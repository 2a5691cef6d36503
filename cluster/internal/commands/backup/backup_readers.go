package backup

import (
	"bytes"
	"context"
	"errors"
	"iter"
	"math/rand/v2"
	"strconv"
	"sync"
	"time"

	"phonond/cluster/shared/bulk"
	"phonond/fsm"
)

// IdleTimeout is how long an unused reader is kept.
const IdleTimeout = time.Minute

// ErrClosed is returned for an unknown reader: it was closed or timed out, or the node has restarted.
var ErrClosed = errors.New("backup: no such reader")

// Readers holds the backups being read from this node. The zero value is ready to use.
type Readers struct {
	// Pacer paces the encoding of blocks. If nil, backups never yield.
	Pacer *bulk.Pacer

	mu     sync.Mutex
	byID   map[string]*reader
	closed bool
}

type reader struct {
	mu     sync.Mutex
	next   func() (fsm.Block, bool)
	stop   func()
	number int       // number of the last block read, counting from 1
	last   fsm.Block // the last block read; nil at the end of the backup
	idle   *time.Timer
	group  string
	owned  func(fsm.BackupItem) bool // selects the items to return; nil for all
}

// Add registers a reader for b and returns its id.
func (r *Readers) Add(b fsm.Backup) string {
	id := strconv.FormatUint(rand.Uint64(), 16)
	next, stop := iter.Pull(b.Blocks(fsm.BackupBlock))
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.closed {
		stop()
		return id
	}
	if r.byID == nil {
		r.byID = map[string]*reader{}
	}
	r.byID[id] = &reader{
		group: b.Ownership().Group,
		next:  next,
		stop:  stop,
		idle:  time.AfterFunc(IdleTimeout, func() { r.Close(id) }),
	}
	return id
}

func (r *Readers) find(id string) *reader {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.byID[id]
}

// Restrict limits a reader to the keys that its group owns, given the ownerships of all snapshots of the backup.
func (r *Readers) Restrict(id string, cut []fsm.Ownership) (err error) {
	b := r.find(id)
	if b == nil {
		return ErrClosed
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.owned, err = ownedBy(b.group, cut)
	return err
}

// Read returns a copy of a block, or nil past the last block. Blocks are numbered from 1. number must be the
// next block, or the previous one for a retry. Any other number only keeps the reader open, which phononctl relies on.
func (r *Readers) Read(ctx context.Context, id string, number int) (block []byte, err error) {
	err = r.Pacer.Do(ctx, func() error {
		block, err = r.read(id, number)
		return err
	})
	return block, err
}

func (r *Readers) read(id string, number int) ([]byte, error) {
	b := r.find(id)
	if b == nil {
		return nil, ErrClosed
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if !b.idle.Stop() { // the reader has just timed out or been closed
		return nil, ErrClosed
	}
	defer b.idle.Reset(IdleTimeout)
	switch number {
	case b.number:
	case b.number + 1:
		b.last, _ = b.next()
		b.number++
	default:
		return nil, errors.New("block " + strconv.Itoa(number) + " does not follow block " + strconv.Itoa(b.number))
	}
	if b.owned == nil || b.last == nil {
		return bytes.Clone(b.last), nil
	}
	block, _, err := b.last.Only(b.owned)
	return block, err
}

// Close closes a reader and frees its snapshot.
func (r *Readers) Close(id string) {
	r.mu.Lock()
	b := r.byID[id]
	delete(r.byID, id)
	r.mu.Unlock()
	if b != nil {
		b.close()
	}
}

func (b *reader) close() {
	b.idle.Stop()
	b.mu.Lock()
	defer b.mu.Unlock()
	b.stop()
}

// CloseAll closes all readers, including any added later.
func (r *Readers) CloseAll() {
	r.mu.Lock()
	all := r.byID
	r.byID = nil
	r.closed = true
	r.mu.Unlock()
	for _, b := range all {
		b.close()
	}
}
