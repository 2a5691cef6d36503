package fsm

import (
	"fmt"
	"math/rand/v2"
	"runtime"
	"testing"
	"unsafe"
	"weak"

	"phonond/fsm/internal/heapsize"
	"phonond/fsm/internal/object"
	"phonond/fsm/internal/stream"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// recount recomputes the memory of a record from its elements, ignoring the cached counters.
func recount(key string, e *record) int64 {
	n := heapsize.Key + heapsize.Text(key)
	if e.more != nil {
		n += heapsize.Extras
	}
	if e.expiry() != 0 {
		n += heapsize.Deadline
	}
	if e.lock() != nil {
		n += heapsize.Lock
		for h := range e.lock().holders.All {
			n += heapsize.Holder
			for _, text := range []string{h.Owner, h.Meta(), h.Session(), h.Client()} {
				n += heapsize.Text(text)
			}
		}
	}
	if e.plain() != nil {
		n += plainLockBytes
	}
	if e.isLock(key) {
		n += heapsize.Member
	}
	switch o := e.Object().(type) {
	case nil:
		n += heapsize.Text(e.Str())
	case object.Hash:
		n += heapsize.Hash
		o.Each(func(name, value string) bool {
			n += heapsize.Field + heapsize.Text(name) + heapsize.Text(value)
			return true
		})
	case object.Set:
		n += heapsize.Set
		o.Each(func(member string) bool { n += heapsize.Member + heapsize.Text(member); return true })
	case object.List:
		n += heapsize.List
		o.Each(0, func(_ int, element string) bool { n += heapsize.Element + heapsize.Text(element); return true })
	case object.ZSet:
		n += heapsize.ZSet
		o.Each(func(m object.Member) bool { n += heapsize.ScoredMember + heapsize.Text(m.Name); return true })
	case *stream.Stream:
		entries := o.Edit() // checkStream recounts the blocks
		for g := range o.Groups.Scan {
			entries.DeleteGroup(g.Name)
		}
		n += entries.Bytes()
		o.Groups.Scan(func(g *stream.Group) bool {
			n += heapsize.StreamGroup + heapsize.Text(g.Name)
			g.Consumers.Scan(func(c *stream.Consumer) bool {
				n += heapsize.StreamConsumer + heapsize.Text(c.Name) + int64(c.IDs.Len())*heapsize.PendingEntry
				return true
			})
			return true
		})
	}
	return n
}

// bytesUnpacked returns [State.Bytes] as a release that does not pack computes it.
func bytesUnpacked(m *machine) int64 {
	n := m.Bytes()
	for _, d := range m.ks {
		n -= d.keys.Bytes()
		for key, e := range d.keys.Each {
			n += e.bytes(key)
		}
	}
	return n
}

func TestMemoryAccountingMatchesRecount(t *testing.T) {
	r := newHarness(t)
	rnd := rand.New(rand.NewPCG(5, 0))
	for n := range 20 {
		for range 200 {
			r.do(randomArgs(rnd, forms[rnd.IntN(len(forms))])...)
		}
		checkInvariants(t, r.m)
		c := restored(t, r.m)
		checkInvariants(t, c)
		f := r.m.Fork(0, 0)
		if r.m.Bytes() == 0 || c.Bytes() != r.m.Bytes() || f.Bytes() != r.m.Bytes() {
			t.Fatalf("round %d: Bytes = %d, but %d after a restore and %d in a fork", n, r.m.Bytes(), c.Bytes(), f.Bytes())
		}
		f.Try(callOf(0, "SET", "another", "key"))
		if want := r.m.Bytes() + heapsize.Key + 8 + 8; f.Bytes() != want {
			t.Fatalf("round %d: the fork has %d bytes, want %d", n, f.Bytes(), want)
		}
	}
	r.run(callOf(0, "FLUSHALL"), callOf(0, "SCRIPT", "FLUSH"))
	if n := r.m.Bytes(); n != 0 {
		t.Fatalf("Bytes of an empty machine = %d, want 0", n)
	}
}

// The test compares the size constants with the measured growth of the heap.
//
//test:long
func TestMemoryEstimateMatchesHeapGrowth(t *testing.T) {
	if testing.Short() {
		t.Skip("takes several seconds")
	}
	for _, args := range [][]string{
		{"SET"}, {"SET", "NX"}, {"SET", "PX", "1000000"}, {"HSET"}, {"SADD"}, {"RPUSH"}, {"ZADD"}, {"XADD"},
	} {
		for _, elements := range []int{1, 5, 100, 20_000} {
			name := args[0]
			if name == "SET" && elements > 1 {
				continue
			}
			r := newHarness(t)
			r.m.cfg.PackedElements = -1 // the constants describe B-trees
			r.do("PERSIST", "nosuch")
			before := heapBytes()
			for key := range 20_000 / elements {
				calls := make([]command.Call, elements)
				for i := range calls {
					c := []string{name, benchKey(key)}
					switch element := benchKey(i * 7919 % 20_011); name {
					case "HSET":
						c = append(c, element, element)
					case "ZADD":
						c = append(c, fmt.Sprint(i%1000), element)
					case "XADD":
						c = append(c, "*", "field", element)
					default:
						c = append(c, element)
					}
					calls[i] = callOf(0, append(c, args[1:]...)...)
				}
				r.run(calls...)
			}
			r.do("PERSIST", "nosuch") // acknowledges earlier requests, which frees their cached replies
			heap := int64(heapBytes() - before)
			most := heap * 5 / 4
			if name == "RPUSH" { // the estimate, which all releases must agree on, assumes half-empty nodes
				most = heap * 2
			}
			if n := bytesUnpacked(r.m); n < heap*3/4 || n > most {
				t.Errorf("%v with %d elements: estimated %d bytes, but the heap grew by %d", args, elements, n, heap)
			}
			runtime.KeepAlive(r)
		}
	}
}

func TestMemoryUsageReportsSizeOfKey(t *testing.T) {
	r := newHarness(t)
	empty := r.m.Bytes()
	for _, args := range [][]string{
		{"SET", "k", "v"}, {"SET", "k", "v", "EX", "9"}, {"HSET", "k", "field", "value"}, {"SADD", "k", "a", "b"},
		{"RPUSH", "k", "a", "b"}, {"ZADD", "k", "1", "a"},
		{"XADD", "k", "1", "a", "b"}, {"XGROUP", "CREATE", "k", "g", "0", "MKSTREAM"},
	} {
		r.do("DEL", "k")
		r.do(args...)
		wantReply(t, r.do("MEMORY", "USAGE", "k", "SAMPLES", "0"), resp.Int64(bytesUnpacked(r.m)-empty))
	}
	wantReply(t, r.do("MEMORY", "USAGE", "nosuch"), resp.Null)
}

func TestKeyspaceCommandCountsKeysPerDatabase(t *testing.T) {
	r := newHarness(t)
	r.run(callOf(0, "SET", "a", "v"), callOf(0, "SET", "b", "v", "PX", "100"), callOf(0, "SET", "c", "v", "PX", "300"),
		callOf(9, "SET", "a", "v"), callOf(9, "PEXPIRE", "a", "1"))
	row := func(n ...int) resp.Value {
		elems := make([]resp.Value, len(n))
		for i := range n {
			elems[i] = resp.Int(n[i])
		}
		return resp.List(elems...)
	}
	wantReply(t, r.do("KEYSPACE"), resp.List(row(0, 3, 2, 200), row(9, 1, 1, 1)))
	r.clock += 101
	r.apply()
	wantReply(t, r.do("KEYSPACE"), resp.List(row(0, 2, 1, 199)))
	r.do("FLUSHALL")
	wantReply(t, r.do("KEYSPACE"), resp.EmptyArray)
}

func TestMeanTTLSamplesAllExpiringKeys(t *testing.T) {
	r := newHarness(t)
	for i := range 1000 {
		r.do("SET", benchKey(i), "v", "PX", fmt.Sprint(1000+i))
	}
	if mean := r.m.ks[0].expiries.MeanTTL(r.m.instant()); mean < 1400 || mean > 1600 {
		t.Fatalf("meanTTL = %d ms, want about 1500", mean)
	}
	if keys, expires := r.m.DBSize(0); keys != 1000 || expires != 1000 {
		t.Fatalf("%d keys, %d of which expire, want 1000", keys, expires)
	}
}

// A full node accepts no write until the memory of deleted keys is free, so freeing it must not take a further write.
func TestDeletedValueIsFreedWithoutFurtherCommand(t *testing.T) {
	r := newHarness(t)
	r.do("SETRANGE", "k", "100000", "v")
	value := weak.Make(unsafe.StringData(r.m.Read(r.m.table.Call("GET", "k")).Str))
	r.do("DEL", "k")
	runtime.GC()
	if value.Value() != nil {
		t.Error("the machine still refers to the deleted value")
	}
	runtime.KeepAlive(r)
}
