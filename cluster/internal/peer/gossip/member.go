package gossip

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"strconv"

	"github.com/hashicorp/memberlist"
)

// Member describes a node. Every field is a hint, which was true when the node last announced it.
type Member struct {
	ID     string `json:"id"` // the node's ID, which never changes
	Region string `json:"region"`
	// The node's addresses, each "host:port" or empty if unknown.
	ClusterAddr string `json:"cluster_addr"`
	RESPAddr    string `json:"resp_addr"`
	GossipAddr  string `json:"gossip_addr"`
	Version     string `json:"version"` // the node's phonond version
	// Incarnation increases with each start of the node, so that the newer of two announcements wins. It is 0
	// for data that did not come from the node itself, such as a configured address.
	Incarnation uint64 `json:"incarnation"`
	// Alive is true unless the failure detector has declared the node dead. It never affects locks, sessions or
	// votes.
	Alive bool `json:"-"`
}

// The maximum lengths of a member's fields, in bytes. They keep the metadata below memberlist's limit of 512.
const (
	maxName    = 64 // limit for the node ID, region and version
	maxAddress = 96
)

var errMember = errors.New("invalid member")

// check validates a member, which is untrusted input.
func (m *Member) check() error {
	if m.ID == "" || m.Region == "" {
		return fmt.Errorf("%w: missing id or region", errMember)
	}
	for _, name := range []string{m.ID, m.Region, m.Version} {
		if len(name) > maxName || !printable(name) {
			return fmt.Errorf("%w: %.80q is not a name of up to %d printable characters", errMember, name, maxName)
		}
	}
	for _, addr := range []string{m.ClusterAddr, m.RESPAddr, m.GossipAddr} {
		if addr != "" && !validAddr(addr) {
			return fmt.Errorf("%w: %.120q is not host:port of up to %d bytes", errMember, addr, maxAddress)
		}
	}
	return nil
}

// validAddr reports whether addr is a "host:port" that fits the metadata.
func validAddr(addr string) bool {
	if len(addr) > maxAddress || !printable(addr) {
		return false
	}
	host, service, err := net.SplitHostPort(addr)
	if err != nil || host == "" {
		return false
	}
	port, err := strconv.ParseUint(service, 10, 16)
	return err == nil && port != 0
}

// printable reports whether s is ASCII without blanks and control characters.
func printable(s string) bool {
	for _, c := range []byte(s) {
		if c <= ' ' || c > '~' {
			return false
		}
	}
	return true
}

// The format of a node's metadata, which every gossip message about the node carries:
//
//	u8   format version, 1
//	u8   0
//	u64  incarnation, big endian
//	5 strings, each with a length byte: ID, region, cluster address,
//	     RESP address, phonond version
const (
	metaVersion = 1
	metaHead    = 10
)

// encodeMeta encodes a node's metadata. It fails if m is invalid or too large, on which memberlist would panic.
func encodeMeta(m Member) ([]byte, error) {
	if err := m.check(); err != nil {
		return nil, err
	}
	b := []byte{metaVersion, 0}
	b = binary.BigEndian.AppendUint64(b, m.Incarnation)
	for _, s := range []string{m.ID, m.Region, m.ClusterAddr, m.RESPAddr, m.Version} {
		b = append(b, byte(len(s)))
		b = append(b, s...)
	}
	if len(b) > memberlist.MetaMaxSize {
		return nil, fmt.Errorf("%w: metadata has %d bytes, limit is %d", errMember, len(b), memberlist.MetaMaxSize)
	}
	return b, nil
}

// decodeMeta decodes and validates another node's metadata.
func decodeMeta(b []byte) (m Member, err error) {
	if len(b) < metaHead || len(b) > memberlist.MetaMaxSize {
		return m, fmt.Errorf("%w: metadata has invalid length %d", errMember, len(b))
	}
	if b[0] != metaVersion || b[1] != 0 {
		return m, fmt.Errorf("%w: unknown metadata version %d.%d", errMember, b[0], b[1])
	}
	m.Incarnation = binary.BigEndian.Uint64(b[2:])
	b = b[metaHead:]
	for _, s := range []*string{&m.ID, &m.Region, &m.ClusterAddr, &m.RESPAddr, &m.Version} {
		if len(b) == 0 || len(b) < 1+int(b[0]) {
			return m, fmt.Errorf("%w: truncated metadata", errMember)
		}
		end := 1 + int(b[0])
		*s = string(b[1:end])
		b = b[end:]
	}
	if len(b) > 0 {
		return m, fmt.Errorf("%w: %d trailing bytes after metadata", errMember, len(b))
	}
	return m, m.check()
}

// name returns the node's name in memberlist. It differs at each start, so memberlist treats a
// restarted node at another address as a new one. With the plain id, it would reject the node until the
// previous process was declared dead, and for half a minute after that.
func (m *Member) name() string { return fmt.Sprintf("%s@%x", m.ID, m.Incarnation) }

// fromNode converts memberlist's description of a node.
func fromNode(n *memberlist.Node) (m Member, err error) {
	if m, err = decodeMeta(n.Meta); err != nil {
		return m, err
	}
	if n.Name != m.name() {
		return m, fmt.Errorf("%w: name %.200q does not match %q in its metadata", errMember, n.Name, m.name())
	}
	m.GossipAddr = n.Address()
	return m, nil
}
