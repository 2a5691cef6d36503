package route

import (
	"encoding/binary"
	"errors"

	"phonond/cluster/group"
	"phonond/cluster/storage"
	"phonond/redisproto/resp"
)

// The errors that a link adds to those of package group.
var (
	// ErrUnreachable is returned when a node could not be reached. Nothing was sent to it.
	ErrUnreachable = errors.New("the node cannot be reached")
	// ErrNoReplica is returned by a node that has no replica of the group.
	ErrNoReplica = errors.New("the node has no replica of the group")
	// ErrRefused is returned by a node that could not read a request, or does not know its command.
	// The request was not applied.
	ErrRefused = errors.New("the request was refused")
	// ErrTooLarge is returned by a node when the replies to a request do not fit into a frame. The
	// request was applied.
	ErrTooLarge = errors.New("the replies are too large")
)

// wireErrors are the errors that a node may answer with, by their numbers in the link's format.
var wireErrors = map[byte]error{
	1:           group.ErrNotLeader,
	2:           group.ErrUncertain,
	3:           group.ErrBusy,
	4:           group.ErrUnknownOrigin,
	5:           group.ErrConflict,
	6:           group.ErrStopped,
	7:           ErrNoReplica,
	8:           ErrRefused,
	9:           ErrTooLarge,
	codeNoSpace: group.ErrNoSpace,
	11:          group.ErrCancelled,
	12:          group.ErrNoMemory,
}

// codeNoSpace is followed by the level and the nodes of a [group.NoSpaceError].
const codeNoSpace = 10

// answer is the result of an attempt.
type answer struct {
	replies []resp.Value
	// byScripts says that scripts were among the calls. Clients choose the text of their replies, so no text means anything.
	byScripts bool
	err       error
	hint      string // the node that the answering node regards as leader
	// at is set instead of replies if a read may now be answered by the replica on this node. The
	// waiting goroutine then reads the state itself, so that many reads run at the same time.
	at   group.Reading
	data []byte // the answer to a query, pulse or post
}

const (
	// maxAnswer is the largest size of an answer in one frame. It leaves room for the encoding. It is also the largest size
	// of the replies to several reads, which the other node can send one by one.
	maxAnswer = 64 << 20
	// maxLongAnswer is the largest size of an answer in parts.
	maxLongAnswer = 512 << 20
)

// size returns about how many bytes an answer takes, and no less than it does.
func (a *answer) size() int64 {
	return int64(len(a.data)+len(a.hint)+64) + resp.Size(a.replies)
}

func appendAnswer(b []byte, a answer) []byte { return appendAnswerParts(b, a, nil) }

func appendAnswerParts(b []byte, a answer, sink resp.Sink) []byte {
	code := byte(0)
	if a.err != nil {
		code = 2 // any other error: the outcome is unknown
		for c, err := range wireErrors {
			if errors.Is(a.err, err) {
				code = c
			}
		}
	}
	b = append(b, code)
	b = appendString(b, a.hint)
	switch code {
	case 0:
	case codeNoSpace:
		why, ok := errors.AsType[*group.NoSpaceError](a.err)
		if !ok {
			why = &group.NoSpaceError{Level: storage.SpaceFull}
		}
		return append(append(b, byte(why.Level)), why.Where...)
	default:
		return b
	}
	b = binary.AppendUvarint(b, uint64(len(a.replies)))
	for _, v := range a.replies {
		b = v.AppendBinaryParts(b, sink)
		if sink != nil {
			b = sink.Take(b)
		}
	}
	if a.byScripts {
		return append(b, scriptsMark)
	}
	return resp.AppendText(b, a.data, sink)
}

// scriptsMark follows the replies of requests with scripts. Nodes before release 0.3.0 neither send nor read it.
const scriptsMark = 1

func decodeAnswer(b []byte) answer {
	if len(b) == 0 {
		return answer{err: group.ErrUncertain}
	}
	code := b[0]
	hint, b, err := cutString(b[1:])
	if err != nil {
		return answer{err: group.ErrUncertain}
	}
	a := answer{hint: hint}
	if code != 0 {
		switch a.err = wireErrors[code]; {
		case a.err == nil, code == codeNoSpace && (len(b) == 0 || b[0] > byte(storage.SpaceFull)):
			a.err = group.ErrUncertain
		case code == codeNoSpace:
			a.err = &group.NoSpaceError{Level: storage.Level(b[0]), Where: string(b[1:])}
		}
		return a
	}
	n, used := binary.Uvarint(b)
	if used <= 0 || n > uint64(len(b)) {
		return answer{err: group.ErrUncertain}
	}
	b = b[used:]
	decode := resp.DecodeBinary
	if len(b) > shortAnswer {
		decode = resp.DecodeShared
	}
	// Do not trust the count: n replies take far more memory than n bytes.
	if n > 0 {
		a.replies = make([]resp.Value, 0, min(n, maxCalls))
	}
	for range n {
		var v resp.Value
		if v, b, err = decode(b); err != nil {
			return answer{err: group.ErrUncertain}
		}
		a.replies = append(a.replies, v)
	}
	a.data, a.byScripts = b, n > 0 && len(b) > 0
	return a
}
