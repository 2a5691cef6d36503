package transport

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"

	"phonond/cluster/identity"
	"phonond/cluster/internal/placement"
	"phonond/cluster/shared/pki"
)

// Service identifies the protocol that a connection carries.
type Service byte

const (
	// Raft carries one group's Raft messages.
	Raft Service = 1 + iota
	// Link carries forwarded commands and other RPCs between nodes.
	Link
	// Hello carries messages between nodes that may not have joined a cluster yet. The cluster id may be zero
	// at either end, and the dialler need not know the peer's node id.
	Hello
	// Probe echoes a padded message, to test a path. The Mux serves it.
	Probe
	// Relay leads on to the cluster port of another member. The Mux serves it.
	Relay
)

func (s Service) String() string {
	switch s {
	case Raft:
		return "raft"
	case Link:
		return "link"
	case Hello:
		return "hello"
	case Probe:
		return "probe"
	case Relay:
		return "relay"
	}
	return fmt.Sprintf("service %d", byte(s))
}

// Preamble is the first message of the dialler on every connection. On the wire:
//
//	"PHND"  magic
//	u8      format version, 1
//	u8      service
//	[16]    cluster id
//	u64     epoch of the group, big endian
//	4 times a length byte and that many bytes: group, from, region, to
type Preamble struct {
	Service Service
	Cluster identity.ClusterID
	Epoch   uint64 // reserved: nodes send 0, and ignore it
	Group   string // the Raft group, or for Relay the node to connect to; otherwise empty
	From    string // the dialler's node id
	Region  string // the dialler's region
	// To is the id of the destination node or, for Raft, its replica name. Only Hello may leave it empty, which
	// matches any node.
	To string
}

const (
	preambleMagic   = "PHND"
	preambleVersion = 1
	preambleHead    = len(preambleMagic) + 1 + 1 + 16 + 8
)

// maxReplica is the maximum length of a replica name: a node id, a separator and a number.
const maxReplica = pki.MaxName + 21

var errPreamble = errors.New("not a phonond preamble")

// check validates the preamble's fields.
func (p *Preamble) check() error {
	switch {
	case p.Service < Raft || p.Service > Relay:
		return fmt.Errorf("%w: %v is unknown", errPreamble, p.Service)
	case !pki.ValidName(p.From) || !pki.ValidName(p.Region):
		return fmt.Errorf("%w: missing or invalid node id or region of the caller", errPreamble)
	case !p.validGroup() || !p.validDestination():
		return fmt.Errorf("%w: invalid group or destination name", errPreamble)
	case p.To == "" && p.Service != Hello:
		return fmt.Errorf("%w: %v requires a destination node id", errPreamble, p.Service)
	}
	return nil
}

func (p *Preamble) validGroup() bool { return p.Group == "" || pki.ValidName(p.Group) }

// validDestination reports whether To is empty, a node id or, for Raft only, a replica name.
func (p *Preamble) validDestination() bool {
	node := placement.ReplicaNode(p.To)
	if p.Service != Raft && node != p.To {
		return false
	}
	return p.To == "" || pki.ValidName(node)
}

func (p *Preamble) append(b []byte) []byte {
	b = append(b, preambleMagic...)
	b = append(b, preambleVersion, byte(p.Service))
	b = append(b, p.Cluster[:]...)
	b = binary.BigEndian.AppendUint64(b, p.Epoch)
	for _, s := range []string{p.Group, p.From, p.Region, p.To} {
		b = append(b, byte(len(s)))
		b = append(b, s...)
	}
	return b
}

// readPreamble reads exactly one preamble. If it is malformed, the error wraps errPreamble, and at most the
// maximum preamble size was consumed. Other errors come from the reader.
func readPreamble(r io.Reader) (Preamble, error) {
	var p Preamble
	var head [preambleHead]byte
	// Check the magic first, so that another protocol is rejected even if its first message is shorter than a
	// preamble.
	magic := head[:len(preambleMagic)]
	rest := head[len(preambleMagic):]
	if _, err := io.ReadFull(r, magic); err != nil {
		return p, err
	}
	if string(magic) != preambleMagic {
		return p, errPreamble
	}
	if _, err := io.ReadFull(r, rest); err != nil {
		return p, err
	}
	if rest[0] != preambleVersion {
		return p, fmt.Errorf("%w of version %d: this node speaks version %d", errPreamble, rest[0], preambleVersion)
	}
	p.Service = Service(rest[1])
	copy(p.Cluster[:], rest[2:])
	p.Epoch = binary.BigEndian.Uint64(rest[18:])

	var name [1 + maxReplica]byte
	for _, s := range []*string{&p.Group, &p.From, &p.Region, &p.To} {
		if _, err := io.ReadFull(r, name[:1]); err != nil {
			return p, err
		}
		n, limit := int(name[0]), pki.MaxName
		if s == &p.To {
			limit = maxReplica
		}
		if n > limit {
			return p, fmt.Errorf("%w: name of %d bytes is too long", errPreamble, n)
		}
		if _, err := io.ReadFull(r, name[1:1+n]); err != nil {
			return p, err
		}
		*s = string(name[1 : 1+n])
	}
	return p, p.check()
}
