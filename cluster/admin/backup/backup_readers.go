package backup

import (
	"bytes"
	"errors"
	"iter"
	"math/rand/v2"
	"strconv"
	"sync"
	"time"

	"phonond/fsm"
)

// IdleTimeout is how long the content of a group is kept without being read.
const IdleTimeout = time.Minute

const (
	// busy is how many requests a second a node has to serve for backups to give way to them.
	busy = 500
	// giveWay is how long a reader then pauses after a block, as a multiple of the time that it took to
	// make the block. That time is about half of what a block costs: the rest, such as sending the block, is
	// not measured.
	giveWay = 15
	// maxPause is the longest pause.
	maxPause = 500 * time.Millisecond
)

// ErrClosed is returned for a reader that is unknown here: it was closed or idle for too long, or the
// node has restarted.
var ErrClosed = errors.New("backup: there is no such reader")

// Readers are the backups that are being read on this node. The zero value has none.
type Readers struct {
	// Served returns how many requests the node has served so far. Nil means that there are none.
	Served func() int64

	mu     sync.Mutex
	byID   map[string]*reader
	closed bool
}

type reader struct {
	mu     sync.Mutex
	next   func() (fsm.Block, bool)
	stop   func()
	number int       // of the last block, from 1
	last   fsm.Block // nil after the last block
	idle   *time.Timer

	served   int64     // what Served returned after the last block was made
	servedAt time.Time // when that was
}

// Add begins to read a backup. It returns the id of the reader.
func (r *Readers) Add(b *fsm.Backup) string {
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
	r.byID[id] = &reader{next: next, stop: stop, idle: time.AfterFunc(IdleTimeout, func() { r.Close(id) })}
	return id
}

// Read returns a copy of a block, or nothing after the last one. number is that of the last block, to get it once
// more, or the next number. Numbers begin with 1.
func (r *Readers) Read(id string, number int) ([]byte, error) {
	r.mu.Lock()
	b := r.byID[id]
	r.mu.Unlock()
	if b == nil {
		return nil, ErrClosed
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if !b.idle.Stop() {
		return nil, ErrClosed
	}
	defer b.idle.Reset(IdleTimeout)
	switch number {
	case b.number:
	case b.number + 1:
		began := time.Now()
		b.last, _ = b.next()
		b.number++
		if r.Served != nil {
			b.pause(time.Since(began), r.Served())
		}
	default:
		return nil, errors.New("block " + strconv.Itoa(number) + " does not follow block " + strconv.Itoa(b.number))
	}
	return bytes.Clone(b.last), nil
}

// pause pauses after a block if the node is busy, so that clients are served about as fast as without a
// backup.
func (b *reader) pause(took time.Duration, served int64) {
	now := time.Now()
	rate := float64(served-b.served) / now.Sub(b.servedAt).Seconds()
	b.served, b.servedAt = served, now
	if rate > busy {
		time.Sleep(min(giveWay*took, maxPause))
	}
}

// Close frees the memory of a backup.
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

// CloseAll closes all readers, and those that are added later.
func (r *Readers) CloseAll() {
	r.mu.Lock()
	all := r.byID
	r.byID, r.closed = nil, true
	r.mu.Unlock()
	for _, b := range all {
		b.close()
	}
}
