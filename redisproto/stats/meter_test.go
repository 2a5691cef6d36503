package stats

import (
	"maps"
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

func TestOverlongErrorPrefixesCountAsERR(t *testing.T) {
	m := NewMeter(new(Counters), nil)
	for _, text := range []string{"MINE reason", "ALONE", strings.Repeat("X", 33) + " reason", strings.Repeat("Y", 1000), " reason", "A\x1b[2J reason"} {
		m.Reject(nil, text)
	}
	if want := map[string]int64{"MINE": 1, "ALONE": 1, "ERR": 4}; !maps.Equal(m.Errors(), want) {
		t.Errorf("got %v, want %v", m.Errors(), want)
	}
}

func TestRepliesDecideHowCallsAreCounted(t *testing.T) {
	get := &command.Spec{Name: "get", Flags: command.ReadOnly, FirstKey: 1, LastKey: 1, KeyStep: 1}
	var totals Counters
	m := NewMeter(&totals, []*command.Spec{get, {Name: "unused"}})
	for _, reply := range []resp.Value{resp.Str("a"), resp.Str("b"), resp.Null, resp.ErrStringTooLong} {
		if !m.Record(get, nil, &reply, time.Millisecond) {
			t.Errorf("%v counts as not executed", reply)
		}
	}
	if m.Record(get, nil, new(resp.Err("LOADING starting")), time.Hour) {
		t.Error("LOADING counts as executed")
	}
	want := CommandCounts{Name: "get", Calls: 4, Rejected: 1, Failed: 1, Took: 4 * time.Millisecond}
	want.Buckets[10] = 4
	if got := m.Commands(); !slices.Equal(got, []CommandCounts{want}) {
		t.Errorf("got %v, want %v", got, want)
	}
	sums := func() [4]int64 {
		return [4]int64{totals.KeyspaceHits.Load(), totals.KeyspaceMisses.Load(), totals.ErrorReplies.Load(), totals.ValueLimit.Load()}
	}
	if got := sums(); got != [4]int64{2, 1, 2, 1} {
		t.Errorf("hits, misses, errors and long values = %v, want 2, 1, 2 and 1", got)
	}
	m.Reset()
	if len(m.Commands())+len(m.Errors()) > 0 || sums() != [4]int64{} {
		t.Errorf("Reset left %v, %v and %v", m.Commands(), m.Errors(), sums())
	}
}

func TestLatenciesAreRoundedUpToTheirBucket(t *testing.T) {
	for _, took := range []time.Duration{1, 1024, 1025, BucketBound(7), BucketBound(7) + 1, time.Second, time.Minute} {
		var c CommandCounts
		c.Buckets[0], c.Buckets[bucketOf(took)] = 1, 99
		if got := time.Duration(math.Round(c.Percentile(0.5) * 1000)); got < took || got >= max(2*took, 1025) {
			t.Errorf("the median of calls that took %v is %v", took, got)
		}
		if i, _ := slices.BinarySearch(CoarseBounds(), took); c.Coarse()[i] < 99 {
			t.Errorf("calls that took %v are not in bucket %d of %v", took, i, c.Coarse())
		}
	}
}

func TestRatesCoverTheLastTwoSeconds(t *testing.T) {
	var c Counters
	now := time.Now()
	for _, perSecond := range []int64{1000, 1000, 10, 10, 10} {
		c.Sample(now)
		c.Commands.Add(perSecond)
		c.InputBytes.Add(2 * perSecond)
		c.OutputBytes.Add(3 * perSecond)
		now = now.Add(time.Second)
	}
	if commands, input, output := c.Rates(now); commands != 10 || input != 20 || output != 30 {
		t.Errorf("rates = %v, %v, %v; want 10, 20, 30", commands, input, output)
	}
}
