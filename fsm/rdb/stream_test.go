package rdb

import (
	"bytes"
	"strings"
	"testing"

	"phonond/fsm/streamid"
)

func listpackOf(elems string) string {
	w := NewListpack()
	for e := range strings.FieldsSeq(elems) {
		w.Text([]byte(e))
	}
	return string(w.Finish())
}

// streamDump returns a dump whose nodes have the master id 5-0.
func streamDump(s Stream, nodes ...string) []byte {
	w := Writer{B: []byte{Stream3, byte(len(nodes))}}
	for _, node := range nodes {
		w.Text(RawID(streamid.ID{Ms: 5}))
		w.Text(listpackOf(node))
	}
	w.Stream(&s, Stream3)
	return w.Seal(Version)
}

const oneEntry, noEntry = "1 0 1 f 0  2 1 2 v 4", "0 1 1 f 0  3 0 0 v 4"

func TestRestorableStreamCorrectsWhatRedisTolerates(t *testing.T) {
	id := streamid.ID{Ms: 6, Seq: 2}
	g := Group{Name: "g", Last: id, Read: 1, Pending: []PendingEntry{{id, 1000, 2}}}
	got := RestorableStream(streamDump(Stream{Length: 7, Groups: []Group{g}}, noEntry, oneEntry))
	g.Consumers = []Consumer{{Name: "nobody", IDs: []streamid.ID{id}}}
	want := streamDump(Stream{Length: 1, Last: id, Added: 1, Groups: []Group{g}}, oneEntry)
	if !bytes.Equal(got, want[:len(want)-TrailerLen]) {
		t.Errorf("got  %x\nwant %x", got, want)
	}
}

func TestRestorableStreamLeavesOtherDefects(t *testing.T) {
	stray := Group{Consumers: []Consumer{{IDs: []streamid.ID{{Ms: 1}}}}}
	for what, dump := range map[string][]byte{
		"an entry that is not pending": streamDump(Stream{Groups: []Group{stray}}, oneEntry),
		"a truncated entry":            streamDump(Stream{}, "1 0 1 f 0  2 1 2"),
		"an entry without fields":      streamDump(Stream{}, "1 0 1 f 0  0 1 2 0 4"),
	} {
		if !bytes.Equal(RestorableStream(dump), dump[:len(dump)-TrailerLen]) {
			t.Errorf("%s: the value has changed", what)
		}
	}
}
