package transport

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"strconv"
	"strings"
)

// ErrRefused is in every *Refusal: the other node has answered, and refuses the connection. It has read
// nothing of the service. The *Refusal also has one of the errors below as the reason.
var ErrRefused = errors.New("mux: connection refused by the node")

var (
	// ErrBadPreamble is returned if the other side could not read the preamble: it runs another
	// version, or is no phonond.
	ErrBadPreamble = errors.New("bad preamble")
	// ErrWrongCluster is returned if the node belongs to another cluster, or to none.
	ErrWrongCluster = errors.New("wrong cluster")
	// ErrWrongNode is returned if a different node has the address.
	ErrWrongNode = errors.New("wrong node")
	// ErrIdentity is returned, at either end, if a certificate is not for the node, region and cluster
	// in the preamble.
	ErrIdentity = errors.New("identity does not match the certificate")
	// ErrUnknownService is returned if the node does not have that service or group, or has not opened
	// it yet.
	ErrUnknownService = errors.New("unknown service or group")
	// ErrStaleEpoch is returned if the node has a newer epoch of the group than the dialler. The
	// dialler must not act for the group any more.
	ErrStaleEpoch = errors.New("stale epoch")
	// ErrBusy is returned if the dialler already has as many connections to the node as it may.
	ErrBusy = errors.New("too many connections")
)

// reasons are the reasons of refusals. The index is the code on the wire; 0 means that the connection
// is accepted.
var reasons = [...]error{nil, ErrBadPreamble, ErrWrongCluster, ErrWrongNode, ErrIdentity, ErrUnknownService, ErrStaleEpoch, ErrBusy}

// Refusal is the error for a connection that the other node refused. errors.Is finds both ErrRefused
// and the reason.
type Refusal struct {
	Reason error  // one of the errors above
	Epoch  uint64 // with ErrStaleEpoch: the other node's epoch of the group
	Text   string // for people
}

func (r *Refusal) Error() string   { return fmt.Sprintf("%v: %v: %s", ErrRefused, r.Reason, r.Text) }
func (r *Refusal) Unwrap() []error { return []error{ErrRefused, r.Reason} }

func refuse(reason error, format string, args ...any) *Refusal {
	return &Refusal{Reason: reason, Text: fmt.Sprintf(format, args...)}
}

// maxText is the highest length of a refusal's text on the wire, in bytes.
const maxText = 512

// The acceptor's answer is one byte: 0 if it accepts, or the code of the reason. After a code follow:
//
//	u64  the epoch of the group, big endian; 0 where it does not matter
//	u16  length of the text
//	     the text
func (r *Refusal) append(b []byte) []byte {
	for code, reason := range reasons {
		if reason == r.Reason {
			b = append(b, byte(code))
		}
	}
	text := r.Text[:min(len(r.Text), maxText)]
	b = binary.BigEndian.AppendUint64(b, r.Epoch)
	b = binary.BigEndian.AppendUint16(b, uint16(len(text)))
	return append(b, text...)
}

// readAnswer reads the acceptor's answer. It returns nil if that accepts, a *Refusal, or an error of
// the reader.
func readAnswer(r io.Reader) error {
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
		return fmt.Errorf("mux: answer %d is not one that this version knows", code[0])
	}
	text := make([]byte, n)
	if _, err := io.ReadFull(r, text); err != nil {
		return err
	}
	return &Refusal{Reason: reasons[code[0]], Epoch: binary.BigEndian.Uint64(head[:]), Text: printable(text)}
}

// printable makes another node's text safe for a log line.
func printable(text []byte) string {
	return strings.Trim(strconv.QuoteToASCII(string(text)), `"`)
}
