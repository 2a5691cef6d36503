package rdbfile

import (
	"encoding/binary"
	"math/bits"
	"strconv"

	"phonond/fsm/rdb"
)

type streamID struct{ ms, seq uint64 }

func (a streamID) before(b streamID) bool { return a.ms < b.ms || a.ms == b.ms && a.seq < b.seq }

func (a streamID) String() string {
	return strconv.FormatUint(a.ms, 10) + "-" + strconv.FormatUint(a.seq, 10)
}

// rawID reads an id of 16 big-endian bytes.
func (d *decoder) rawID() streamID {
	return streamID{bits.ReverseBytes64(d.uint(8)), bits.ReverseBytes64(d.uint(8))}
}

// readStream emits the entries of a stream, and checks its consumer groups. It tolerates what [RepairStream] corrects.
func (d *decoder) readStream(rdbType byte) {
	last := d.readStreamNodes()
	from, length := d.offset, uint64(d.entry.Length)
	if d.length() != length {
		d.patch(span{from, d.offset}, lengths(length))
	}
	if from = d.offset; (streamID{d.length(), d.length()}).before(last) {
		d.patch(span{from, d.offset}, lengths(last.ms, last.seq))
	}
	if rdbType >= rdb.Stream2 {
		d.skipLengths(4)                          // the first id and the highest deleted id
		if from = d.offset; d.length() < length { // the count of entries ever added
			d.patch(span{from, d.offset}, lengths(length))
		}
	}
	d.repeat(func() { d.checkGroup(rdbType) })
	if rdbType >= rdb.Stream4 {
		d.skipProducers()
	}
}

// readStreamNodes emits the entries of a stream, and returns the last id.
func (d *decoder) readStreamNodes() (last streamID) {
	nodes, count := d.countAt()
	kept := nodes
	for n := nodes; n > 0 && d.err == nil; n-- {
		from, before := d.offset, d.entry.Length
		master := d.blob()
		if len(master) != 16 {
			d.reject("invalid stream id")
			master = make([]byte, 16)
		}
		last = d.readStreamNode(streamID{binary.BigEndian.Uint64(master), binary.BigEndian.Uint64(master[8:])}, last)
		if d.entry.Length == before {
			d.patch(span{from, d.offset}, nil)
			kept--
		}
	}
	if kept < nodes {
		d.patch(count, lengths(kept))
	}
	return last
}

// Flags of a stream entry.
const (
	entryDeleted    = 1
	entrySameFields = 2
)

// readStreamNode emits the entries of a listpack, whose ids are relative to master and must follow last. It returns
// the last id.
func (d *decoder) readStreamNode(master, last streamID) streamID {
	var elems []string
	d.unpack(listpack, 1, func(s []string) { elems = append(elems, s[0]) })
	take := func(n int64) []string {
		if n < 0 || n > int64(len(elems)) {
			d.reject("invalid stream entry")
			elems = nil
			return nil
		}
		taken := elems[:n]
		elems = elems[n:]
		return taken
	}
	integer := func() int64 {
		if s := take(1); s != nil {
			return d.integer(s[0])
		}
		return 0
	}
	take(2) // the counts of live and deleted entries
	fields := take(integer())
	take(1)
	for len(elems) > 0 && d.err == nil {
		flags := integer()
		id, n := streamID{master.ms + uint64(integer()), master.seq + uint64(integer())}, int64(len(fields))
		if flags&entrySameFields == 0 {
			n = 2 * integer()
		}
		texts := take(n)
		take(1)
		if flags&entryDeleted != 0 {
			continue
		}
		if !last.before(id) {
			d.reject("the ids of a stream do not increase")
		}
		last = id
		d.entry.Length++
		d.emit(textOf(id.String()))
		for i, s := range texts {
			if flags&entrySameFields != 0 {
				d.emit(textOf(fields[i]))
			}
			d.entry.Content += int64(len(s)) + 1 // with its length
			d.emit(textOf(s))
		}
	}
	return last
}

// checkGroup reads a consumer group. Each of its pending entries may have one owner.
func (d *decoder) checkGroup(rdbType byte) {
	d.bytesUpTo(0)
	d.skipLengths(2) // the last delivered id
	if rdbType >= rdb.Stream2 {
		d.length() // the count of entries read
	}
	pending := map[streamID]bool{}
	d.repeat(func() {
		pending[d.rawID()] = true
		d.uint(8)  // the delivery time
		d.length() // the delivery count
	})
	claim := func() {
		id := d.rawID()
		if !pending[id] {
			d.reject("a consumer has the entry %v, which is not pending", id)
		}
		delete(pending, id)
	}
	times := uint64(8) // the seen time
	if rdbType >= rdb.Stream3 {
		times += 8 // the active time
	}
	// Entries without an owner go to the first consumer, as in [rdb.OlderStream]. They are inserted after its count
	// of entries, or with a new consumer after the count of consumers.
	consumers, insertion := d.countAt()
	owned := uint64(0)
	for i := uint64(0); i < consumers && d.err == nil; i++ {
		d.bytesUpTo(0)
		d.skip(times)
		n, count := d.countAt()
		if i == 0 {
			owned, insertion = n, count
		}
		for ; n > 0 && d.err == nil; n-- {
			claim()
		}
	}
	if rdbType >= rdb.Stream5 {
		d.repeat(claim) // the entries that XNACK has released
	}
	if len(pending) == 0 {
		return
	}
	var w rdb.Writer
	if consumers == 0 {
		w.Length(1)
		w.Text("nobody")
		w.B = append(w.B, make([]byte, times)...)
	}
	w.Length(owned + uint64(len(pending)))
	for id := range pending {
		w.B = binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(w.B, id.ms), id.seq)
	}
	d.patch(insertion, w.B)
}

// skipProducers skips the state of XADD ... IDMP: two settings, the ids by producer, and two counters.
func (d *decoder) skipProducers() {
	d.skipLengths(2)
	d.repeat(func() {
		d.bytesUpTo(0)
		d.repeat(func() {
			d.bytesUpTo(0)
			d.skipLengths(2)
		})
	})
	d.skipLengths(2)
}
