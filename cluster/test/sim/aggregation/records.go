package aggregation

import (
	"crypto/sha256"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"time"

	"phonond/redisproto/resp"
	"phonond/scripts/lab/history"
)

// recordTable is a model of the tables that sqlguard writes. A record's payload lists its events.
type recordTable struct {
	guards      map[string]int64
	marks       map[string]int64
	stored      map[string]int  // how often each event is in the table
	merged      map[string]Loss // from when each event was first sent until its reply
	lockedBy    *recordWorker
	lockedUntil time.Duration
	foreign     bool // another cluster has the table, and nobody has resolved that yet
	sabotaged   bool
}

// recordWorker merges updates, and stores records as sqlguard does.
type recordWorker struct {
	*Workload
	rng     *rand.Rand
	name    string
	serial  int
	session string
	next    func(Do) error // the rest of the current update or attempt, or nil
}

// RecordWorker returns the step function of a client that merges updates, and stores records behind a guard.
func (w *Workload) RecordWorker(rng *rand.Rand, name string) func(Do) error {
	c := &recordWorker{Workload: w, rng: rng, name: name}
	return func(do Do) error {
		w.mu.Lock()
		defer w.mu.Unlock()
		step := c.next
		if c.next = nil; step == nil || rng.IntN(40) == 0 { // the client dies
			step = c.begin
		}
		return step(do)
	}
}

// call returns a reply, which is zero unless the cluster has answered.
func (c *recordWorker) call(do Do, args ...any) (resp.Value, error) {
	var words []string
	for _, arg := range args {
		words = append(words, fmt.Sprint(arg))
	}
	c.mu.Unlock()
	v, err := do(words...)
	c.mu.Lock()
	if history.Classify(v, err) != history.Answered {
		return resp.Value{}, err
	}
	if strings.HasPrefix(v.Str, "NOSESSION ") {
		c.session = ""
	}
	return v, err
}

func (c *recordWorker) begin(do Do) error {
	if c.records.lockedBy == c {
		c.records.lockedBy = nil
	}
	c.serial++
	resource, process := fmt.Sprint("guarded:", c.rng.IntN(2)), fmt.Sprint(c.name, "-", c.serial)
	switch {
	case c.session == "": // it is never kept alive, so claims outlive their sessions
		v, err := c.call(do, "SESSION.OPEN", 5000, "ID", process)
		if !v.IsError() {
			c.session = v.Str
		}
		return err
	case c.rng.IntN(3) == 0:
		v, err := c.call(do, "REF.ACQUIRE", resource, process, "SESSION", c.session)
		if len(v.Elems) > 0 {
			c.records.merged[process] = Loss{From: c.now(), Until: history.Never}
			c.next = c.merge(resource, process, "")
		}
		return err
	}
	v, err := c.call(do, "REF.CLAIM", resource, process, "SESSION", c.session)
	if len(v.Elems) > 0 && v.Elems[0].Str == "claimed" {
		c.next = c.check(resource, v.Elems[1].Int, v.Elems[2].Int, strings.Fields(v.Elems[4].Str))
	}
	return err
}

// merge adds an event, which is named after its process, to the record that has the payload base.
func (c *recordWorker) merge(resource, event, base string) func(Do) error {
	return func(do Do) error {
		digest := ""
		if base != "" {
			digest = fmt.Sprintf("%x", sha256.Sum256([]byte(base)))
		}
		v, err := c.call(do, "REF.MERGE", resource, event, digest, base+" "+event, "MAXAGE", 1000, "NOCLAIM")
		switch {
		case len(v.Elems) == 0:
		case v.Elems[0].Str == "changed":
			c.next = c.merge(resource, event, v.Elems[1].Str)
		default:
			c.records.merged[event] = Loss{From: c.records.merged[event].From, Until: c.now()}
		}
		return err
	}
}

// check locks the guard, and asks the cluster what becomes of a record.
func (c *recordWorker) check(resource string, generation, token int64, events []string) func(Do) error {
	table := &c.records
	return func(do Do) error {
		if table.lockedBy != nil && c.now() < table.lockedUntil {
			c.next = c.check(resource, generation, token, events)
			return nil
		}
		table.lockedBy, table.lockedUntil = c, c.now()+transactionTimeout
		var marks []string
		for _, name := range slices.Sorted(maps.Keys(table.marks)) {
			marks = append(marks, name, strconv.FormatInt(table.marks[name], 10))
		}
		if len(table.guards)+len(table.marks) == 0 {
			marks = []string{"empty", "1"}
		}
		guard, foreign, began := table.guards[resource], table.foreign, c.now()
		v, err := c.call(do, "REF.GUARD", resource, generation, guard, strings.Join(marks, " "), token)
		switch {
		case strings.HasPrefix(v.Str, "MISMATCH "):
			_, err = c.call(do, "REF.FAIL", resource, token, v.Str)
			if !table.sabotaged {
				c.mismatches = append(c.mismatches, began)
			} else if err == nil {
				table.foreign = false
				_, err = c.call(do, "REF.RESOLVE", resource)
			}
		case strings.HasPrefix(v.Str, "UNCERTAIN "):
			c.uncertain = append(c.uncertain, c.now())
			_, err = c.call(do, "REF.FAIL", resource, token, v.Str, "MAXATTEMPTS", 1)
		case len(v.Elems) == 0:
		case foreign && table.foreign:
			c.violation("generation %d of %s gets the verdict %s in another cluster's table", generation, resource, v.Elems[0].Str)
		default:
			c.next = c.commit(resource, generation, token, events, v)
		}
		return err
	}
}

func (c *recordWorker) commit(resource string, generation, token int64, events []string, verdict resp.Value) func(Do) error {
	table := &c.records
	return func(do Do) error {
		if table.lockedBy != c { // the transaction has timed out
			return nil
		}
		table.lockedBy = nil
		for mark := range slices.Chunk(verdict.Elems[1].Elems, 2) {
			table.marks[mark[0].Str] = max(table.marks[mark[0].Str], mark[1].Int)
		}
		if verdict.Elems[0].Str == "store" {
			table.guards[resource] = generation
			for _, event := range events {
				table.stored[event]++
			}
		}
		missing := slices.DeleteFunc(events, func(event string) bool { return table.stored[event] > 0 })
		v, err := c.call(do, "REF.DONE", resource, token)
		if v.Int == 1 && len(missing) > 0 {
			c.violation("generation %d of %s is skipped, but the table lacks its events %v", generation, resource, missing)
		}
		return err
	}
}

// takeTable makes it look as if another cluster had been the first to write the guard's table.
func (t *recordTable) takeTable() {
	if !t.sabotaged {
		t.marks, t.lockedBy = map[string]int64{"write/other/other": 1}, nil
		t.foreign, t.sabotaged = true, true
	}
}

// CheckRecords checks that no event of a record is stored twice, and that records were possibly stored only after a
// loss or a takeover. It returns the number of events that are stored.
func (w *Workload) CheckRecords() int {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, event := range slices.Sorted(maps.Keys(w.records.stored)) {
		// A node may repeat a merge that a recovery has lost.
		if times, merge := w.records.stored[event], w.records.merged[event]; times > 1 && !w.mayBeLost(merge.From, merge.Until) {
			w.violation("the update %s is stored %d times", event, times)
		}
	}
	for _, at := range w.uncertain {
		if !w.mayBeLost(0, at) && !w.records.sabotaged {
			w.violation("at %v, a record was possibly stored, although the cluster had not gone back", at)
		}
	}
	return len(w.records.stored)
}
