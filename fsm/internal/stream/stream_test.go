package stream

import (
	"bytes"
	"fmt"
	"slices"
	"testing"

	"phonond/fsm/rdb"
	"phonond/fsm/streamid"
)

// sample returns a stream with several blocks, a gap, and a group with pending entries.
func sample() *Stream {
	s, g := New(), NewGroup("g", streamid.ID{Ms: 300}, UnknownRead)
	consumers := []*Consumer{g.NewConsumer("a", 1), g.NewConsumer("b", 2)}
	for i := range 350 {
		id := streamid.ID{Ms: uint64(i + 1), Seq: uint64(i % 3)}
		Add(s, id, []string{fmt.Sprint("field", i%50/49), fmt.Sprint(i)})
		g.Deliver(PendingEntry{ID: id, At: int64(i), Count: 1}, consumers[i%2])
	}
	s.Delete(streamid.ID{Ms: 1})
	s.SetGroup(g)
	return s
}

func TestFragmentsJoinToTheOriginal(t *testing.T) {
	s, joined, parts := sample(), New(), 0
	s.Split(2000, func(part *Stream) (ok bool) {
		parts++
		joined, ok = joined.Join(part)
		return ok
	})
	if parts < 3 || !bytes.Equal(joined.Dump(), s.Dump()) {
		t.Errorf("%d fragments do not add up to the stream", parts)
	}
}

func TestDumpRoundTripsAndNoPrefixOfItIsAccepted(t *testing.T) {
	dump := sample().Dump()
	value := dump[1 : len(dump)-rdb.TrailerLen]
	r := &rdb.Reader{B: value}
	if s := ReadRDB(r, dump[0]); r.Bad || !bytes.Equal(s.Dump(), dump) {
		t.Fatal("the dump does not round-trip")
	}
	for n := 0; n < len(value); n += 97 {
		r := &rdb.Reader{B: value[:n]}
		ReadRDB(r, dump[0])
		if !r.Bad {
			t.Fatalf("the first %d bytes were accepted", n)
		}
	}
}

func TestDiffListsRemovedAndAddedEntries(t *testing.T) {
	was := sample()
	now := was.Edit()
	now.Trim(&Trim{By: TrimByLength, MaxLen: int64(was.Len() - 1)})
	Add(now, streamid.ID{Ms: 1000}, []string{"f", "v"})
	gone, added, ok := Diff(was, now)
	if !ok || !slices.Equal(gone, []streamid.ID{was.First()}) || len(added) != 1 || !slices.Equal(added[0].Elems(), []string{"f", "v"}) {
		t.Errorf("Diff = %v, %v, %t", gone, added, ok)
	}
}
