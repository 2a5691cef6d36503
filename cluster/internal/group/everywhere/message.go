package everywhere

import (
	"encoding/binary"
	"errors"
	"time"

	"phonond/fsm"
)

// Request asks the leader for a lease, or releases one.
type Request struct {
	Holder  uint64 // identifies the leaseholder; chosen at random when the replica is opened
	Replica string // name of the replica, to which the leader sends announcements
	Release bool   // the replica has stopped serving local reads
}

// Announcement is a leader's list of write intents: the key buckets that replicas must not read locally.
type Announcement struct {
	Leadership uint64 // index of the leader's first entry; higher for later leaders
	Term       uint64 // the term of the leader, and of the entry at Index
	Seq        uint64 // sequence number within the leadership
	// Index of a committed entry; any later write to a locally readable key is in Open or a later announcement.
	Index uint64
	Open  fsm.Buckets
}

// Grant is the leader's response to a [Request] for a read lease.
type Grant struct {
	LeaseDuration time.Duration // 0 if the replica must first acknowledge an announcement
	Clock         int64         // the cluster clock at the grant, in ms
	Announcement
}

// marker is the first byte of every message.
const marker = 0

const (
	kindRequest byte = iota + 1
	kindRelease
	kindAnnouncement
	kindGrant
)

var errMessage = errors.New("malformed lease message")

func header(b []byte, kind byte, numbers ...uint64) []byte {
	b = append(b, marker, kind)
	for _, n := range numbers {
		b = binary.AppendUvarint(b, n)
	}
	return b
}

// Append appends the encoded message to b.
func (r Request) Append(b []byte) []byte {
	kind := kindRequest
	if r.Release {
		kind = kindRelease
	}
	return append(header(b, kind, r.Holder), r.Replica...)
}

// Append appends the encoded message to b.
func (a Announcement) Append(b []byte) []byte {
	return a.Open.Append(header(b, kindAnnouncement, a.Leadership, a.Term, a.Seq, a.Index))
}

// Append appends the encoded message to b.
func (g Grant) Append(b []byte) []byte {
	return g.Announcement.Append(header(b, kindGrant, uint64(g.LeaseDuration), uint64(g.Clock)))
}

// Parse decodes a [Request], an [Announcement] or a [Grant].
//
// After the marker and the kind, the layouts are as follows. Numbers are uvarints, and the last field takes the rest.
//
//	request, release  holder replica
//	announcement      leadership term seq index open-buckets
//	grant             duration-ns clock-ms announcement (with its own marker and kind)
func Parse(b []byte) (message any, err error) {
	if len(b) < 2 || b[0] != marker {
		return nil, errMessage
	}
	kind := b[1]
	b = b[2:]
	ok := true
	number := func() uint64 {
		n, used := binary.Uvarint(b)
		ok = ok && used > 0
		b = b[max(used, 0):]
		return n
	}

	switch kind {
	case kindRequest, kindRelease:
		holder := number()
		message = Request{Holder: holder, Replica: string(b), Release: kind == kindRelease}
	case kindAnnouncement:
		a := Announcement{Leadership: number(), Term: number(), Seq: number(), Index: number()}
		valid := false
		a.Open, valid = fsm.ParseBuckets(b)
		message = a
		ok = ok && valid
	case kindGrant:
		length := number()
		clock := number()
		a := Announcement{}
		valid := len(b) > 1 && b[1] == kindAnnouncement
		if valid {
			inner, _ := Parse(b)
			a, valid = inner.(Announcement)
		}
		message = Grant{LeaseDuration: time.Duration(length), Clock: int64(clock), Announcement: a}
		ok = ok && valid && length <= uint64(LeaseDuration)
	}
	if message == nil || !ok {
		return nil, errMessage
	}
	return message, nil
}

// AppendAck appends the acknowledgement of an announcement. It carries the leaseholder id, which changes when a
// replica restarts.
func AppendAck(b []byte, holder uint64) []byte { return binary.BigEndian.AppendUint64(b, holder) }

// ParseAck decodes the output of [AppendAck].
func ParseAck(b []byte) (holder uint64, err error) {
	if len(b) != 8 {
		return 0, errMessage
	}
	return binary.BigEndian.Uint64(b), nil
}
