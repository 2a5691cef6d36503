package changefeed

import (
	"fmt"
	"strings"
	"testing"
)

// machine numbers its writes, and adds them to a feed.
type machine struct {
	feed    *Feed
	version uint64
}

func (m *machine) StateVersion() uint64 { return m.version }

func (m *machine) write(db int, keys ...string) {
	for _, key := range keys {
		m.version++
		if m.feed.Covers(db, key) {
			m.feed.Add(Change{DB: db, Key: key, Version: m.version}, func() Image { return nil })
		}
	}
}

// replace is FLUSHDB for one database, and SWAPDB for two.
func (m *machine) replace(dbs ...int) {
	m.version++
	for _, db := range dbs {
		m.feed.AddDatabase(Change{DB: db, Version: m.version})
	}
}

// listed returns the listed changes without removing them.
func listed(c *Feed) string {
	list := c.Take(100)
	var text []string
	for _, ch := range list {
		text = append(text, fmt.Sprintf("%d%s%d", ch.DB, map[bool]string{true: "*", false: ch.Key}[ch.All], ch.Version))
	}
	c.Return(list)
	return strings.Join(text, " ")
}

func TestFeedListsEachKeyOnceByLastWrite(t *testing.T) {
	c := New(func(_ int, key string) bool { return key != "unwanted" }, 4)
	m := &machine{feed: c}
	var first, second []Change
	for i, step := range []struct {
		do    func()
		want  string
		since uint64
	}{
		{func() {
			m.write(0, "a")
			m.write(0, "b")
			m.write(0, "unwanted")
			m.write(0, "a")
		}, "0b2 0a4", 0},
		{func() { first = c.Take(1) }, "0a4", 2},
		{func() { second = c.Take(1) }, "", 4},
		{func() { m.write(0, "a"); c.Return(second) }, "0a5", 2}, // the returned change is superseded by the newer one
		{func() { c.Return(first) }, "0b2 0a5", 0},
		{func() { c.Done(2) }, "0a5", 2},
		{func() { c.Return(first) }, "0a5", 2}, // the returned change is dropped: Done has marked it as copied
		{func() { m.replace(0); m.write(0, "c") }, "0*6 0c7", 2},
		{func() { m.replace(0, 3); m.write(3, "c") }, "0*8 3*8 3c9", 2},
		{func() { first = c.Take(2); m.replace(3); c.Return(first) }, "0*8 3*10", 2},
		{func() { m.write(0, "a", "b", "c", "d") }, "0*8 3*10 0a11 0b12 0c13 0d14", 2},
		{func() { m.write(0, "e") }, "", 15},
		{func() { m.write(0, "a"); c.Return(first) }, "0a16", 15},
		{func() { c.Restart(m) }, "", 16},
		// changes already marked Done are ignored
		{func() { c.Done(18); m.write(0, "a"); m.replace(0); m.write(0, "b") }, "0b19", 18},
		// a change taken before Restart is dropped
		{func() { m.write(0, "a"); first = c.Take(1); c.Restart(&machine{}); c.Return(first) }, "", 0},
	} {
		step.do()
		since := c.Since()
		if got := listed(c); got != step.want || since != step.since {
			t.Fatalf("step %d: changes %q since %d, want %q since %d", i, got, since, step.want, step.since)
		}
	}
	select {
	case <-c.Wait():
	default:
		t.Error("Wait channel was not signalled")
	}
}

// One call of Done must remove a bounded number of changes, because it blocks Apply.
func TestFeedDiscardsCopiedChangesInBoundedBatches(t *testing.T) {
	c := New(func(int, string) bool { return true }, 3*maxDoneBatch)
	m := &machine{feed: c}
	for i := range 2*maxDoneBatch + 1 {
		m.write(0, fmt.Sprint(i))
	}
	for _, want := range []struct {
		more  bool
		left  int
		since uint64
	}{{true, maxDoneBatch + 1, maxDoneBatch}, {true, 1, 2 * maxDoneBatch}, {false, 0, 2*maxDoneBatch + 1}} {
		if more := c.Done(m.StateVersion()); more != want.more || c.Len() != want.left || c.Since() != want.since {
			t.Errorf("Done = %v with %d changes left since %d, want %+v", more, c.Len(), c.Since(), want)
		}
	}
}
