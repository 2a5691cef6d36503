package rpc

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"errors"
	"io"
	"reflect"
	"testing"
	"time"

	"phonond/cluster/internal/group/groupapi"
	"phonond/cluster/status"
	"phonond/redisproto/resp"
)

func FuzzReadFrame(f *testing.F) {
	payload := func(b []byte) []byte { return append(b, "payload"...) }
	f.Add(appendFrame(appendFrame(nil, frameWrite, 7, payload), framePing, 0, noPayload))
	f.Add([]byte{0xff, 0xff, 0xff, 0xff, 1, 0, 0, 0, 0, 0, 0, 0, 0})
	f.Add([]byte{0, 0, 0, 1, 1})
	f.Add([]byte{4, 0, 0, 9, 1, 0, 0, 0, 0, 0, 0, 0, 1, 'x'}) // the header announces 64 MiB, but the data is missing
	f.Fuzz(func(t *testing.T, b []byte) {
		r := bufio.NewReader(bytes.NewReader(b))
		var again []byte
		for {
			fr, err := readFrame(r)
			if err != nil {
				break
			}
			again = appendFrame(again, fr.kind, fr.id, func(b []byte) []byte { return append(b, fr.payload...) })
		}
		if !bytes.HasPrefix(b, again) {
			t.Errorf("frames %x re-encode as %x", b, again)
		}
	})
}

func TestReadFrameChecksLength(t *testing.T) {
	header := func(length uint32) []byte {
		return append(binary.BigEndian.AppendUint32(nil, length), make([]byte, 9)...)
	}
	for _, tc := range []struct {
		name string
		in   []byte
		want error
	}{
		{"too short", header(8), errFrame},
		{"too long", header(maxFrame + 10), errFrame},
		{"truncated in the header", header(9)[:6], io.ErrUnexpectedEOF},
		{"truncated in a short payload", append(header(9+5), "abc"...), io.ErrUnexpectedEOF},
		{"truncated in a long payload", append(header(9+2<<20), "abc"...), io.ErrUnexpectedEOF},
		{"nothing", nil, io.EOF},
		{"empty payload", header(9), nil},
	} {
		if _, err := readFrame(bufio.NewReader(bytes.NewReader(tc.in))); !errors.Is(err, tc.want) {
			t.Errorf("%s: readFrame error = %v, want %v", tc.name, err, tc.want)
		}
	}
	large := bytes.Repeat([]byte("x"), 3<<20)
	b := encodeFrame(frameRead, 1<<60, large)
	if f, err := readFrame(bufio.NewReader(bytes.NewReader(b))); err != nil || f.id != 1<<60 || f.kind != frameRead || !bytes.Equal(f.payload, large) {
		t.Errorf("large frame decodes with %d bytes, id %d, kind %d, error %v", len(f.payload), f.id, f.kind, err)
	}
}

// FuzzDecodeReply checks that decoding never panics and that valid replies round-trip.
func FuzzDecodeReply(f *testing.F) {
	for _, a := range sampleReplies {
		f.Add(a.Append(nil))
	}
	f.Add([]byte{0, 0, 0xff, 0xff, 0xff, 0x0f})
	f.Add([]byte{0, 0xff, 0xff, 0xff, 0x0f})
	f.Fuzz(func(t *testing.T, b []byte) {
		a := decodeReply(b, nil)
		if a.Err == nil && !sameReply(decodeReply(a.Append(nil), nil), a) {
			t.Errorf("reply %x (%+v) does not round-trip", b, a)
		}
	})
}

var sampleReplies = []Reply{
	{},
	{Result: groupapi.Result{Err: groupapi.ErrNotLeader}, Leader: "east-1"},
	{Result: groupapi.Result{Replies: []resp.Value{resp.OK, resp.Int(-3), resp.Str("x"), resp.Null, resp.List(resp.Int(1), resp.EmptyArray)}}},
	{data: []byte(`{"group":"east"}`)},
}

// sameReply compares two replies, treating nil and empty slices as equal.
func sameReply(a, b Reply) bool {
	return bytes.Equal(a.Append(nil), b.Append(nil)) && a.Leader == b.Leader
}

func TestReplyEncodingRoundTrips(t *testing.T) {
	for _, a := range sampleReplies {
		if got := decodeReply(a.Append(nil), nil); !sameReply(got, a) || !errors.Is(got.Err, a.Err) {
			t.Errorf("%+v decodes as %+v", a, got)
		}
	}
	seen := map[error]bool{}
	for code, err := range wireErrors {
		if code == 0 || seen[err] {
			t.Errorf("error code %d (%v) is zero or a duplicate", code, err)
		}
		seen[err] = true
		if got := decodeReply(failed(err).Append(nil), nil); !errors.Is(got.Err, err) {
			t.Errorf("%v decodes as %v", err, got.Err)
		}
	}
	if got := decodeReply(failed(io.EOF).Append(nil), nil); !errors.Is(got.Err, groupapi.ErrUncertain) {
		t.Errorf("error without a code decodes as %v, want ErrUncertain", got.Err)
	}
}

func FuzzCutString(f *testing.F) {
	f.Add(append(AppendString(nil, "east"), "rest"...))
	f.Add([]byte{0x80})
	f.Add([]byte{0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 1})
	f.Fuzz(func(t *testing.T, b []byte) {
		s, rest, err := cutString(b)
		if err == nil && !bytes.HasSuffix(b, append([]byte(s), rest...)) {
			t.Errorf("cutString(%x) = %q, %x; want a suffix of the input", b, s, rest)
		}
	})
}

// The lease grant and the slow-disk flag are encoded only when set.
func TestHeartbeatEncodingKeepsOptionalFields(t *testing.T) {
	for _, grant := range []time.Duration{0, time.Second} {
		for _, slow := range []bool{false, true} {
			p := groupapi.HeartbeatResponse{
				Term:       3,
				Index:      99,
				Clock:      7,
				Space:      status.Space{Free: 5, Room: 4, Slow: slow},
				LeaseGrant: grant,
			}
			for _, p.Capacity = range []groupapi.Capacity{{}, {Bytes: -5, Reserve: 4 << 20, Groups: 2}} {
				if got, err := decodeHeartbeat(appendHeartbeat(nil, p)); err != nil || got != p {
					t.Errorf("%+v decodes as %+v, %v", p, got, err)
				}
			}
		}
	}
}

func FuzzDecodeHeartbeat(f *testing.F) {
	f.Add(appendHeartbeat(nil, groupapi.HeartbeatResponse{
		Term:  3,
		Index: 99,
		Clock: 1 << 40,
		Space: status.Space{Level: status.SpaceLow, Free: 1 << 30, Room: 7},
	}))
	f.Add([]byte{0x80, 0x80})
	f.Add(binary.AppendUvarint(appendHeartbeat(nil, groupapi.HeartbeatResponse{}), 1<<63)) // a lease grant that overflows
	f.Fuzz(func(t *testing.T, b []byte) {
		p, err := decodeHeartbeat(b)
		if err != nil {
			return
		}
		if again, err := decodeHeartbeat(appendHeartbeat(nil, p)); err != nil || !reflect.DeepEqual(again, p) {
			t.Errorf("%+v decodes as %+v, %v", p, again, err)
		}
	})
}

// A decoded NoSpaceError must keep its level and node list, which operators need.
func TestNoSpaceErrorEncodingRoundTrips(t *testing.T) {
	sent := &groupapi.NoSpaceError{Level: status.SpaceLow, Where: "e (7 MiB free), f (0 MiB free)"}
	got, ok := errors.AsType[*groupapi.NoSpaceError](decodeReply(failed(sent).Append(nil), nil).Err)
	if !ok || *got != *sent {
		t.Errorf("%+v decodes as %+v", sent, got)
	}
	if got := decodeReply([]byte{codeNoSpace, 0, byte(status.SpaceFull) + 1}, nil); !errors.Is(got.Err, groupapi.ErrUncertain) {
		t.Errorf("unknown space level decodes as %v, want ErrUncertain", got.Err)
	}
	for _, b := range []string{"", "\x03", "\x03\x63\x02", "\x03\x63\x02\x03\x01\x01", "\x03\x63\x02\x01\x80", "\x03\x63\x02\x01\x01"} {
		if p, err := decodeHeartbeat([]byte(b)); err == nil {
			t.Errorf("decodeHeartbeat(%x) = %+v, want an error", b, p)
		}
	}
}
