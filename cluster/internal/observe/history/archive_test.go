package history

import (
	"fmt"
	"maps"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"phonond/scripts/harness/virtualtime"
)

func TestArchiveKeepsHistoryOfStoppedAndRestartedNodes(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		start := time.Now()
		boot := func() *Recorder {
			r := &Recorder{Uptime: func() time.Duration { return time.Since(start) }}
			r.AddEvent(Event{At: time.Now().UnixMilli(), What: "started"})
			return r
		}
		nodes := make(chan map[string]*Recorder, 1) // the running nodes, as a mutex
		change := func(f func(map[string]*Recorder)) { m := <-nodes; f(m); nodes <- m }
		nodes <- map[string]*Recorder{"a": boot(), "b": boot()}
		a := &Archive{Fetch: func(after int64) map[string]History {
			all := map[string]History{}
			change(func(m map[string]*Recorder) {
				for node, r := range m {
					all[node] = r.Since(after)
				}
			})
			return all
		}}
		go a.Run(t.Context())
		sample := func(values ...int64) {
			for _, v := range values {
				time.Sleep(SampleInterval / 2)
				change(func(m map[string]*Recorder) {
					for _, r := range m {
						r.Record(time.Now(), map[Name]int64{{What: "n"}: v})
					}
				})
				time.Sleep(SampleInterval / 2)
			}
			synctest.Wait()
		}
		want := func(values string, events int, responds bool) {
			t.Helper()
			all, responded := a.Since(start.Unix() - 5)
			if b := all["b"]; len(b.Series) != 1 || fmt.Sprint(b.Series[0].Values) != values || len(b.Events) != events || responded["b"] != responds {
				t.Errorf("history of b = %+v, responded = %v; want %s, %d events, %v", b, responded["b"], values, events, responds)
			}
		}
		sample(1, 2, 3, 4, 5)
		want("[1 2 3 4 5]", 1, true)
		change(func(m map[string]*Recorder) { delete(m, "b") })
		sample(6, 7)
		want("[1 2 3 4 5]", 1, false)
		change(func(m map[string]*Recorder) { m["b"] = boot() })
		want("[1 2 3 4 5]", 2, true)
		sample(8, 9)
		want("[1 2 3 4 5 -1 -1 8 9]", 2, true)

		change(func(m map[string]*Recorder) { delete(m, "b") })
		sample(make([]int64, kept+2)...)
		all, _ := a.Since(0)
		if !slices.Equal(slices.Sorted(maps.Keys(all)), []string{"a"}) || len(all["a"].Series[0].Values) != kept ||
			len(all["a"].Events) != 0 {
			t.Errorf("after an hour, the archive has %d nodes, %d values and %d events", len(all), len(all["a"].Series[0].Values), len(all["a"].Events))
		}
	})
}
