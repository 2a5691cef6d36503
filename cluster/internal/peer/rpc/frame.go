package rpc

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
)

// A peer connection carries frames, described in the package comment:
//
//	length   uint32, of the rest of the frame
//	kind     byte
//	id       uint64, chosen by the caller and echoed in the reply
//	payload  the rest
type frameKind byte

const (
	frameWrite     frameKind = 1 + iota // payload: group address, encoded request
	frameRead                           // payload: group address, encoded calls
	frameReply                          // payload: error code, leader hint, replies
	frameCall                           // payload: method name, argument
	framePing                           // payload: empty, or see [serverConn.control]; the reply is empty
	frameRetry                          // like frameWrite, but an earlier attempt may have been applied
	frameHeartbeat                      // payload: group, replica, lease flag; the reply has term, clock and disk space
	frameWait                           // payload: ended flag, µs waited, group address, encoded blocking call
	frameCancel                         // no payload; the client of the frameWait with this id has stopped waiting
	frameNotify                         // payload: sending node, its run id, notification body
	frameChunk                          // one chunk of a large reply, which ends with a frameReply; see [largeReplies]
	frameMessage                        // payload: group, replica, message; see [groupapi.Peers]
	frameReadPart                       // like frameRead, but the leader may stop early; the payload starts with a [replybudget.Claim]
)

// maxFrame is the largest payload in bytes. It fits the largest command that a client may send.
const maxFrame = 80 << 20

// errFrame is returned for a malformed frame.
var errFrame = errors.New("malformed frame")

type frame struct {
	kind    frameKind
	id      uint64
	payload []byte
}

const frameHeader = 4 + 1 + 8

// appendFrame appends a frame whose payload is written by fill.
func appendFrame(b []byte, kind frameKind, id uint64, fill func([]byte) []byte) []byte {
	start := len(b)
	b = append(b, 0, 0, 0, 0, byte(kind))
	b = binary.BigEndian.AppendUint64(b, id)
	b = fill(b)
	binary.BigEndian.PutUint32(b[start:], uint32(len(b)-start-4))
	return b
}

func noPayload(b []byte) []byte { return b }

// setKind changes the kind of an encoded frame.
func setKind(frame []byte, kind frameKind) { frame[4] = byte(kind) }

// readFrame reads one frame. The caller may keep the payload.
func readFrame(r *bufio.Reader) (frame, error) {
	f, n, err := readHead(r)
	if err == nil {
		f.payload, err = readPayload(r, n)
	}
	return f, err
}

// readHead reads a frame header and returns the length of the payload.
func readHead(r *bufio.Reader) (f frame, n int64, err error) {
	var head [frameHeader]byte
	if _, err := io.ReadFull(r, head[:]); err != nil {
		return f, 0, err
	}
	n = int64(binary.BigEndian.Uint32(head[:])) - (frameHeader - 4)
	if n < 0 || n > maxFrame {
		return f, 0, fmt.Errorf("%w: length %d", errFrame, n)
	}
	return frame{kind: frameKind(head[4]), id: binary.BigEndian.Uint64(head[5:])}, n, nil
}

func readPayload(r *bufio.Reader, n int64) ([]byte, error) {
	if n <= 2<<20 {
		b := make([]byte, n)
		_, err := io.ReadFull(r, b)
		return b, err
	}
	// The length may be corrupt, so allocate a large buffer only after the first MiB has arrived.
	begin := make([]byte, 1<<20)
	if _, err := io.ReadFull(r, begin); err != nil {
		return nil, err
	}
	b := make([]byte, n)
	_, err := io.ReadFull(r, b[copy(b, begin):])
	return b, err
}
