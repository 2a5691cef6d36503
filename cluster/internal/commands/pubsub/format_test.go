package pubsub

import (
	"bytes"
	"reflect"
	"testing"

	"phonond/redisproto"
)

func FuzzDecodeMessages(f *testing.F) {
	f.Add(appendMessages(nil, []redisproto.Message{
		{Channel: "news", Payload: "a\r\nb"},
		{Shard: true},
		{Channel: string(bytes.Repeat([]byte("x"), 300))},
	}))
	f.Add([]byte{0xff, 0xff, 0xff, 0xff, 0x0f, 0, 0, 0}) // claims more messages than it holds
	f.Add([]byte{1, 2, 0, 0})
	f.Fuzz(func(t *testing.T, b []byte) {
		messages, err := decodeMessages(b)
		if err != nil {
			return
		}
		again, err := decodeMessages(appendMessages(nil, messages))
		if err != nil || !reflect.DeepEqual(again, messages) {
			t.Errorf("%v decodes as %v, %v", messages, again, err)
		}
	})
}

func FuzzDecodeQuery(f *testing.F) {
	f.Add(appendQuery(nil, [][]byte{[]byte("PUBSUB"), []byte("NUMSUB"), {}}))
	f.Add([]byte{5, 'x'})
	f.Fuzz(func(t *testing.T, b []byte) {
		query, err := decodeQuery(b)
		if err != nil {
			return
		}
		again, err := decodeQuery(appendQuery(nil, query))
		if err != nil || !reflect.DeepEqual(again, query) {
			t.Errorf("%q decodes as %q, %v", query, again, err)
		}
	})
}

func TestSubscriberCountsRoundTrip(t *testing.T) {
	counts := []int{0, 3, 1 << 20}
	b := appendCounts(nil, counts)
	if got, err := decodeCounts(b, len(counts)); err != nil || !reflect.DeepEqual(got, counts) {
		t.Errorf("decodeCounts = %v, %v; want the encoded counts", got, err)
	}
	for what, bad := range map[string][]byte{"one too few": b[:2], "one too many": append(b, 1), "none": nil} {
		if got, err := decodeCounts(bad, len(counts)); err == nil {
			t.Errorf("%s: decodeCounts = %v, want an error", what, got)
		}
	}
}

func TestSubscriberFormatsAreStable(t *testing.T) {
	u := update{node: "n1", stream: 300, seq: 2, more: true, counts: []topicCount{
		{redisproto.Topic{Name: "a"}, 1}, {redisproto.Topic{Shard: true, Name: "b"}, 0}, {redisproto.Topic{Pattern: true, Name: "c*"}, 128},
	}}
	const request = "\x02n1\xac\x02"
	const golden = request + "\x02\x01" + "\x00\x01a\x01" + "\x01\x01b\x00" + "\x02\x02c*\x80\x01"
	if got := appendUpdate(nil, u); string(got) != golden {
		t.Errorf("appendUpdate = %q, want %q", got, golden)
	}
	if got, err := decodeUpdate([]byte(golden)); err != nil || !reflect.DeepEqual(got, u) {
		t.Errorf("decodeUpdate = %+v, %v; want %+v", got, err, u)
	}
	if node, stream, err := decodeLeaseRequest([]byte(request)); node != "n1" || stream != 300 || err != nil {
		t.Errorf("decodeLeaseRequest = %q, %d, %v; want n1, 300", node, stream, err)
	}
	for _, bad := range []string{"", request, golden[:len(golden)-1], golden + "\x03\x00\x00"} {
		if got, err := decodeUpdate([]byte(bad)); err == nil {
			t.Errorf("decodeUpdate(%q) = %+v, want an error", bad, got)
		}
	}
}
