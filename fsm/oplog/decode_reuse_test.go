package oplog

import (
	"fmt"
	"reflect"
	"testing"

	"phonond/redisproto/command"
)

// entryOfCalls returns an encoded entry with n calls, each from another client.
func entryOfCalls(n int) []byte {
	r := Request{Kind: Run, ProposerID: 1, Seq: 1}
	for i := range n {
		args := [][]byte{[]byte("DEL")}
		for j := range i % 9 {
			args = append(args, fmt.Append(nil, "key", i, j))
		}
		r.Calls = append(r.Calls, command.Call{DB: i % 3, Args: args, Client: new(fmt.Sprint("client", i))})
	}
	return (&Entry{Requests: []Request{r, r}}).Append(nil)
}

func TestDecoderAgreesWithDecodeEntry(t *testing.T) {
	var d Decoder
	for _, n := range []int{0, 3, reusedCalls/2 + 1, 2 * reusedSignatures, reusedCalls / 2, 1} {
		b := entryOfCalls(n)
		want, err := DecodeEntry(b)
		if err != nil {
			t.Fatal(err)
		}
		if got, err := d.Decode(b); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%d calls: the entries differ, error %v", n, err)
		}
		d.Release()
		if _, err := d.Decode(b[:len(b)-1]); err == nil {
			t.Errorf("%d calls: a truncated entry was decoded", n)
		}
		d.Release()
	}
}

func TestDecoderErasesReleasedCalls(t *testing.T) {
	var d Decoder
	_, _ = d.Decode(entryOfCalls(20)) // the decoder grows
	d.Release()
	e, err := d.Decode(entryOfCalls(2))
	if err != nil {
		t.Fatal(err)
	}
	args := e.Requests[0].Calls[1].Args
	key := args[1]
	d.Release()
	if e.Requests[0].Calls[1].Args != nil || args[1] != nil || string(key) != "key1 0" {
		t.Errorf("after Release: call %v, arguments %q, key %q; want only the key", e.Requests[0].Calls[1], args, key)
	}
}

func TestCallsSizeIsCloseAboveTheEncoding(t *testing.T) {
	e, err := DecodeEntry(entryOfCalls(300))
	if err != nil {
		t.Fatal(err)
	}
	calls := e.Requests[0].Calls
	for _, size := range []int{0, 127, 128, 1 << 14, 1 << 21} {
		calls[0].Args[0] = make([]byte, size)
		if got, want := CallsSize(calls), len(AppendCalls(nil, calls)); got < want || got > want+8 {
			t.Errorf("with an argument of %d bytes, CallsSize = %d, want %d", size, got, want)
		}
	}
}
