package serial

import (
	"cmp"
	"fmt"
	"slices"
	"sort"
	"time"

	"phonond/scripts/lab/history"
)

// checker builds the dependency graph. A transaction's vertex is its index in txns.
type checker struct {
	txns      []*Txn
	effective []bool // for each transaction, whether it is known to have taken effect
	writes    map[int]*write
	keys      map[string]*key
	keyList   []*key // all keys in order of first use, so that reports are reproducible
	graph     *graph
	anomalies []Anomaly
	reported  map[Kind]int
}

// write is the append of a value.
type write struct {
	txn        int
	key        *key
	prev, next int  // the adjacent values that the same transaction appends to the key, or 0
	read       bool // true if the appended value appears in the key's version order
}

// key is what is known about a key.
type key struct {
	name    string
	order   []int // the version order: the longest list that any read returned
	reader  int   // the transaction whose read returned the longest list
	broken  bool  // true if the version order is itself invalid, so that no edges follow from it
	values  []int // all values that transactions tried to append
	current []int // transactions that read the key's final list, not counting their own appends
}

func newChecker(txns []*Txn) *checker {
	c := &checker{
		txns:      txns,
		effective: make([]bool, len(txns)),
		writes:    map[int]*write{},
		keys:      map[string]*key{},
		graph:     newGraph(len(txns)),
		reported:  map[Kind]int{},
	}
	for i, t := range txns {
		if t.Outcome == history.Rejected && len(t.Notices) > 0 {
			c.report(AbortedRead, "%s reveals %v", t.Notices[0], t)
		}
		c.effective[i] = t.Outcome == history.Answered || t.Outcome == history.Unknown && len(t.Notices) > 0
		last := map[*key]int{}
		for _, op := range t.Ops {
			k := c.key(op.Key)
			switch {
			case op.Value != 0:
				if c.writes[op.Value] != nil {
					panic(fmt.Sprintf("serial: the history appends value %d twice", op.Value))
				}
				c.writes[op.Value] = &write{txn: i, key: k, prev: last[k]}
				if prev := c.writes[last[k]]; prev != nil {
					prev.next = op.Value
				}
				last[k] = op.Value
				k.values = append(k.values, op.Value)
			case t.Outcome == history.Answered && len(op.List) > len(k.order):
				k.order = op.List
				k.reader = i
			}
		}
	}
	return c
}

func (c *checker) key(name string) *key {
	k := c.keys[name]
	if k == nil {
		k = &key{name: name}
		c.keys[name] = k
		c.keyList = append(c.keyList, k)
	}
	return k
}

func (c *checker) report(kind Kind, format string, args ...any) {
	c.reported[kind]++
	if c.reported[kind] <= maxAnomalies {
		c.anomalies = append(c.anomalies, Anomaly{Kind: kind, Details: fmt.Sprintf(format, args...)})
	}
}

// orderVersions validates the longest read of each key, and adds the write-write edges.
func (c *checker) orderVersions() {
	for _, k := range c.keyList {
		k.broken = !c.validOrder(k)
		if k.broken {
			continue
		}
		for i, v := range k.order {
			c.effective[c.writes[v].txn] = true
			if i > 0 {
				c.graph.add(c.writes[k.order[i-1]].txn, c.writes[v].txn, reason{kind: writeWrite, key: k.name})
			}
		}
	}
}

func (c *checker) validOrder(k *key) bool {
	reader, prev := c.txns[k.reader], 0
	for _, v := range k.order {
		w := c.writes[v]
		switch {
		case w == nil || w.key != k:
			c.report(GarbageRead, "nobody appended %d to %s, but it is read by %v", v, k.name, reader)
		case w.read:
			c.report(Duplicate, "%d is in %s twice\n  written by %v\n  read by %v", v, k.name, c.txns[w.txn], reader)
		case c.txns[w.txn].Outcome == history.Rejected:
			c.report(AbortedRead, "%d is in %s\n  written by %v\n  read by %v", v, k.name, c.txns[w.txn], reader)
		case w.prev != 0 && w.prev != prev:
			c.reportPartial(v, k.reader)
		case prev != 0 && c.writes[prev].next != 0 && c.writes[prev].next != v:
			c.reportPartial(prev, k.reader)
		default:
			w.read = true
			prev = v
			continue
		}
		return false
	}
	return true
}

func (c *checker) reportPartial(value, reader int) {
	w := c.writes[value]
	c.report(IntermediateRead, "%s shows %d without the neighbouring append of its transaction\n  written by %v\n  read by %v",
		w.key.name, value, c.txns[w.txn], c.txns[reader])
}

// checkReads compares each read with the order of its key, and adds the write-read and read-write edges.
func (c *checker) checkReads() {
	for i, t := range c.txns {
		if t.Outcome != history.Answered {
			continue
		}
		own := map[string][]int{}
		for _, op := range t.Ops {
			if op.Value != 0 {
				own[op.Key] = append(own[op.Key], op.Value)
			} else if k := c.keys[op.Key]; !k.broken {
				c.checkRead(i, k, op.List, own[op.Key])
			}
		}
	}
}

// checkRead checks one read. own has the values that its transaction has appended to the key before it.
func (c *checker) checkRead(txn int, k *key, list, own []int) {
	if !slices.Equal(list, k.order[:len(list)]) {
		c.report(IncompatibleOrder, "two reads of %s\n  %v\n  %v", k.name, c.txns[txn], c.txns[k.reader])
		return
	}
	n := len(list) - len(own) // the number of values in the list that other transactions appended
	if n < 0 || !slices.Equal(list[n:], own) || slices.ContainsFunc(list[:n], func(v int) bool {
		return c.writes[v].txn == txn
	}) {
		c.report(InternalRead, "the read of %s by %v", k.name, c.txns[txn])
		return
	}
	if n > 0 {
		w := c.writes[list[n-1]]
		if w.next != 0 {
			c.reportPartial(list[n-1], txn)
			return
		}
		c.graph.add(w.txn, txn, reason{kind: writeRead, key: k.name})
	}
	if n < len(k.order) {
		c.graph.add(txn, c.writes[k.order[n]].txn, reason{kind: readWrite, key: k.name})
	} else {
		k.current = append(k.current, txn)
	}
}

// addUnreadAppends exposes lost writes: an append that took effect but was never read must follow all reads of
// its key. The edges pass through one hub vertex per key, so that their number is linear.
func (c *checker) addUnreadAppends() {
	for _, k := range c.keyList {
		if k.broken {
			continue
		}
		var writers []int // the transactions whose appends were never read, in ascending order
		for _, v := range k.values {
			if w := c.writes[v]; !w.read && w.prev == 0 && c.effective[w.txn] {
				writers = append(writers, w.txn)
			}
		}
		if len(writers) == 0 {
			continue
		}
		// A transaction that is both a reader and a writer would form a false cycle through an auxiliary hub
		// vertex. It lies between all other readers and writers, so it serves as the hub itself.
		var hub int
		if i := slices.IndexFunc(k.current, func(txn int) bool {
			_, ok := slices.BinarySearch(writers, txn)
			return ok
		}); i >= 0 {
			hub = k.current[i]
		} else {
			hub = c.graph.auxiliary()
		}
		if len(k.order) > 0 {
			c.graph.add(c.writes[k.order[len(k.order)-1]].txn, hub, reason{kind: writeWrite, key: k.name})
		}
		for _, txn := range k.current {
			c.graph.add(txn, hub, reason{kind: readWrite, key: k.name})
		}
		for _, txn := range writers {
			c.graph.add(hub, txn, reason{kind: readWrite, key: k.name})
		}
	}
}

func (c *checker) addSessionOrder() {
	index := make(map[*Txn]int, len(c.txns))
	for i, t := range c.txns {
		index[t] = i
	}
	for i, t := range c.txns {
		for _, earlier := range t.After {
			if j, ok := index[earlier]; ok && c.effective[i] && c.effective[j] {
				c.graph.add(j, i, reason{kind: session})
			}
		}
	}
}

// addRealTimeOrder orders each transaction after all that had finished when it started. The finish times form a
// chain of auxiliary vertices, so three edges per transaction suffice.
func (c *checker) addRealTimeOrder() {
	type end struct {
		at          time.Duration
		txn, vertex int
	}
	var ends []end
	for i, t := range c.txns {
		if at, _ := t.end(); c.effective[i] && at != history.Never {
			ends = append(ends, end{at: at, txn: i, vertex: c.graph.auxiliary()})
		}
	}
	slices.SortFunc(ends, func(a, b end) int { return cmp.Compare(a.at, b.at) })
	for i, e := range ends {
		c.graph.add(e.txn, e.vertex, reason{kind: realTime})
		if i > 0 {
			c.graph.add(ends[i-1].vertex, e.vertex, reason{kind: realTime})
		}
	}
	for i, t := range c.txns {
		if n := sort.Search(len(ends), func(j int) bool {
			return ends[j].at >= t.Call-t.Staleness
		}); n > 0 && c.effective[i] {
			c.graph.add(ends[n-1].vertex, i, reason{kind: realTime})
		}
	}
}
