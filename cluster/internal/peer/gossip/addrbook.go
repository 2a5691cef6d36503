package gossip

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"slices"
	"sync"

	"phonond/cluster/shared/atomicfile"
)

// ErrInvalidAddressBook is returned for a malformed address book file. The file can safely be deleted: without
// it, a node uses the addresses in its configuration.
var ErrInvalidAddressBook = errors.New("gossip: invalid address book")

// AddressBook holds the last known addresses of all nodes. It merges those from the configuration, gossip and
// its own file, so that nodes find each other even after all of them have moved. For each node, the entry with
// the highest incarnation wins, and among equals the latest. It is safe for concurrent use.
type AddressBook struct {
	path string
	log  *slog.Logger

	mu      sync.Mutex
	members map[string]Member
}

const bookVersion = 1

// bookFile is the JSON format of the address book.
type bookFile struct {
	Version int      `json:"version"`
	Members []Member `json:"members"`
}

// OpenAddressBook reads the address book at path, which need not exist yet. An empty path keeps it in memory
// only. The error for a malformed file wraps [ErrInvalidAddressBook].
func OpenAddressBook(path string, log *slog.Logger) (*AddressBook, error) {
	b := &AddressBook{path: path, log: log, members: make(map[string]Member)}
	if path == "" {
		return b, nil
	}
	data, err := atomicfile.Read(path)
	if errors.Is(err, fs.ErrNotExist) {
		return b, nil
	}
	if err != nil {
		return nil, fmt.Errorf("gossip: address book: %w", err)
	}
	var file bookFile
	if err := json.Unmarshal(data, &file); err != nil {
		return nil, fmt.Errorf("%w: %s: %w", ErrInvalidAddressBook, path, err)
	}
	if file.Version != bookVersion {
		return nil, fmt.Errorf("%w: %s: version %d, want %d", ErrInvalidAddressBook, path, file.Version, bookVersion)
	}
	for _, m := range file.Members {
		if err := m.check(); err != nil {
			return nil, fmt.Errorf("%w: %s: %w", ErrInvalidAddressBook, path, err)
		}
		b.members[m.ID] = m
	}
	return b, nil
}

// Learn records a node's addresses, and reports whether the book changed. A change is written to the file; a
// failed write is logged and retried with the next change.
func (b *AddressBook) Learn(m Member) (changed bool) {
	m.Alive = false
	if err := m.check(); err != nil {
		b.log.Warn("gossip: ignoring invalid address book entry", "node", m.ID, "err", err)
		return false
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	old, known := b.members[m.ID]
	nothingNew := known && (m.Incarnation < old.Incarnation || m == old)
	full := !known && len(b.members) >= maxMembers
	if nothingNew || full {
		return false
	}
	b.members[m.ID] = m
	b.save()
	return true
}

// Addr returns a node's cluster address.
func (b *AddressBook) Addr(id string) (addr string, ok bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	addr = b.members[id].ClusterAddr
	return addr, addr != ""
}

// All returns a copy of the entries, sorted by ID. Alive is always false, because the book does not track
// liveness.
func (b *AddressBook) All() []Member {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.sorted()
}

func (b *AddressBook) sorted() []Member {
	all := slices.AppendSeq([]Member{}, maps.Values(b.members)) // not nil, which would be saved as null
	slices.SortFunc(all, func(x, y Member) int { return cmp.Compare(x.ID, y.ID) })
	return all
}

func (b *AddressBook) save() {
	if b.path == "" {
		return
	}
	data, err := json.MarshalIndent(bookFile{Version: bookVersion, Members: b.sorted()}, "", "  ")
	if err == nil {
		err = atomicfile.Replace(b.path, append(data, '\n'))
	}
	if err != nil {
		b.log.Warn("gossip: failed to write the address book", "path", b.path, "err", err)
	}
}
