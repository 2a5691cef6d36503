package fsm

import (
	"fmt"

	"github.com/cespare/xxhash/v2"
)

// Serves reports whether the group owns a key, whether or not the key exists. Before its first migration, a
// group accepts every key that is routed to it. It must not run concurrently with Apply.
func (m *Machine) Serves(key []byte) bool { return m.moves.has(m.cfg.Group, key) }

// Receives reports whether the latest migration moves a key into this group. It must not run concurrently with
// Apply.
func (m *Machine) Receives(key []byte) bool {
	if m.moves == nil {
		return false
	}
	from, to, _ := m.moves.places.Of(key)
	return to == m.cfg.Group && from != to
}

// Ownership returns a checksum that changes whenever [Machine.Serves] may change for any key. It is "" before
// the group's first migration. It must not run concurrently with Apply.
func (m *Machine) Ownership() string {
	s := m.moves
	if s == nil {
		return ""
	}
	return fmt.Sprintf("%016x", xxhash.Sum64String(fmt.Sprint(s.number, xxhash.Sum64String(s.text), s.closed, s.opened)))
}
