package applied

import (
	"bytes"
	"errors"
	"reflect"
	"testing"

	"phonond/fsm/oplog"
	"phonond/redisproto/command"
)

// Any bytes from the log store are either rejected or decode to an entry that survives a round trip. The
// checksum detects every change to one byte or to four consecutive bytes.
func FuzzDecodeChecked(f *testing.F) {
	e := &oplog.Entry{Epoch: 1, Term: 7, Stamp: 1000, Requests: []oplog.Request{
		{Kind: oplog.RegisterProposer, ProposerID: 1, Node: "n"},
		{Kind: oplog.Run, ProposerID: 1, Seq: 1, Calls: []command.Call{{Args: [][]byte{[]byte("SET"), []byte("k"), []byte("v")}}}},
	}}
	for i, b := range [][]byte{e.Append(nil), (&oplog.Entry{}).Append(nil), {}, AppendChecksum(e.Append(nil)), make([]byte, 40)} {
		f.Add(b, uint16(10*i), uint32(1)<<i)
	}
	f.Fuzz(func(t *testing.T, b []byte, at uint16, damage uint32) {
		checksummed := AppendChecksum(bytes.Clone(b))
		checkDecode(t, b)
		checkDecode(t, checksummed)
		checkDecode(t, checksummed[:int(at)%len(checksummed)])
		if damage == 0 {
			return
		}
		one := bytes.Clone(checksummed)
		one[int(at)%len(one)] ^= byte(damage | 1)
		if _, err := DecodeChecked(one); !errors.Is(err, ErrChecksum) {
			t.Fatalf("%x corrupted to %x: got error %v, want ErrChecksum", checksummed, one, err)
		}
		if len(b) < 4 {
			return
		}
		four := bytes.Clone(checksummed)
		for i := range 4 {
			four[int(at)%(len(b)-3)+i] ^= byte(damage >> (8 * i))
		}
		if _, err := DecodeChecked(four); !errors.Is(err, ErrChecksum) {
			t.Fatalf("%x corrupted to %x: got error %v, want ErrChecksum", checksummed, four, err)
		}
	})
}

// checkDecode decodes bytes and checks the result.
func checkDecode(t *testing.T, data []byte) {
	t.Helper()
	e, err := DecodeChecked(data)
	if err != nil {
		if e != nil || !errors.Is(err, ErrChecksum) && !errors.Is(err, oplog.ErrEntry) {
			t.Fatalf("DecodeChecked(%x) = %v, %v; want no entry and a checksum or format error", data, e, err)
		}
		return
	}
	again, err := DecodeChecked(AppendChecksum(e.Append(nil)))
	if err != nil || !reflect.DeepEqual(again, e) {
		t.Fatalf("entry %+v round-trips to %+v, %v", e, again, err)
	}
}
