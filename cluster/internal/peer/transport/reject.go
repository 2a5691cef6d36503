package transport

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"

	"phonond/cluster/shared/pki"
)

// ErrRefused matches every *RejectedError: the peer responded and rejected the connection without reading any service
// data. The *RejectedError also wraps one of the reasons below.
var ErrRefused = errors.New("transport: connection refused by the node")

var (
	// ErrBadPreamble is returned if the peer cannot parse the preamble: one side runs an incompatible version
	// or is not phonond.
	ErrBadPreamble = errors.New("bad preamble")
	// ErrWrongCluster is returned if the node belongs to another cluster, or to none.
	ErrWrongCluster = errors.New("wrong cluster")
	// ErrWrongNode is returned if the address belongs to a different node.
	ErrWrongNode = errors.New("wrong node")
	// ErrIdentity is returned, at either end, if a certificate does not match the node, region and cluster in
	// the preamble.
	ErrIdentity = pki.ErrIdentity
	// ErrUnknownService is returned if the peer has not registered the service or group, or not yet.
	ErrUnknownService = errors.New("unknown service or group")
	// ErrStaleEpoch has a code on the wire, but no node sends it.
	ErrStaleEpoch = errors.New("stale epoch")
	// ErrBusy is returned if the dialler has reached the peer's Limits.PerPeer.
	ErrBusy = errors.New("too many connections")
)

// reasons maps wire codes to rejection reasons. Code 0 means that the connection is accepted.
var reasons = [...]error{
	0: nil,
	1: ErrBadPreamble,
	2: ErrWrongCluster,
	3: ErrWrongNode,
	4: ErrIdentity,
	5: ErrUnknownService,
	6: ErrStaleEpoch,
	7: ErrBusy,
}

// RejectedError is the error for a connection that the peer rejected. errors.Is matches both ErrRefused and Reason.
type RejectedError struct {
	Reason error  // one of this file's sentinel errors, such as ErrWrongCluster
	Epoch  uint64 // with ErrStaleEpoch, the peer's epoch of the group
	Text   string // human-readable details
}

func (r *RejectedError) Error() string {
	return fmt.Sprintf("%v: %v: %s", ErrRefused, r.Reason, r.Text)
}
func (r *RejectedError) Unwrap() []error { return []error{ErrRefused, r.Reason} }

func reject(reason error, format string, args ...any) *RejectedError {
	return &RejectedError{Reason: reason, Text: fmt.Sprintf(format, args...)}
}

// maxText is the maximum length of the error text on the wire, in bytes.
const maxText = 512

// append encodes r as a handshake reply. A reply is one byte: 0 to accept, or a reason code followed by:
//
//	u64  the group's epoch, big endian; 0 if irrelevant
//	u16  text length
//	     text
func (r *RejectedError) append(b []byte) []byte {
	b = append(b, byte(slices.Index(reasons[:], r.Reason)))
	text := r.Text[:min(len(r.Text), maxText)]
	b = binary.BigEndian.AppendUint64(b, r.Epoch)
	b = binary.BigEndian.AppendUint16(b, uint16(len(text)))
	return append(b, text...)
}

// readHandshakeReply reads the handshake reply. It returns nil if the connection is accepted, a *RejectedError, or a read
// error.
func readHandshakeReply(r io.Reader) error {
	var code [1]byte
	if _, err := io.ReadFull(r, code[:]); err != nil {
		return err
	}
	if code[0] == 0 {
		return nil
	}
	var head [10]byte
	if _, err := io.ReadFull(r, head[:]); err != nil {
		return err
	}
	n := binary.BigEndian.Uint16(head[8:])
	if int(code[0]) >= len(reasons) || n > maxText {
		return fmt.Errorf("transport: unsupported handshake reply (code %d)", code[0])
	}
	text := make([]byte, n)
	if _, err := io.ReadFull(r, text); err != nil {
		return err
	}
	return &RejectedError{Reason: reasons[code[0]], Epoch: binary.BigEndian.Uint64(head[:]), Text: printable(text)}
}

// printable escapes a peer's text so that it is safe to log.
func printable(text []byte) string {
	return strings.Trim(strconv.QuoteToASCII(string(text)), `"`)
}
