package admin_test

import (
	"slices"
	"strconv"
	"testing"

	"github.com/redis/go-redis/v9"

	"phonond/client"
	"phonond/client/admin"
	"phonond/client/clienttest"
)

func TestAdminDecodesRecords(t *testing.T) {
	row := m{
		"resource", "views",
		"generation", 7,
		"state", "backoff",
		"type", "Views",
		"age-ms", 900,
		"attempts", 2,
		"crashes", 1,
		"error", "down",
		"retry-ms", 3000,
		"executor", "",
		"bytes", 2,
		"times-modified", 5,
		"payload", "\xff\x00",
	}
	young := m{"resource", "young", "generation", 8, "age-ms", 1}
	ageless := m{"resource", "unknown", "age-ms", -1}
	for _, options := range [][]clienttest.Option{nil, {clienttest.RESP2()}} {
		node := clienttest.Start(t, map[string]any{
			// The reply has the records of several groups.
			"REF.RECORDS COUNT 2 STATE backoff TYPE Views PREFIX v": l{ageless, young, row, row},

			"REF.INSPECT views GENERATION 7": l{row},
			"REF.INSPECT":                    l{},
			"REF.RETRY views 7":              9,
			"REF.RETRY":                      nil,
			"REF.DROP views 7":               1,
			"REF.DROP":                       0,
		}, options...)
		a, ctx := open(t, client.Config{Addrs: []string{node.Addr}}).Admin().In(2), t.Context()
		want := admin.RecordInfo{
			Resource:      "views",
			DB:            2,
			Generation:    7,
			State:         admin.RecordBackoff,
			Type:          "Views",
			AgeMs:         900,
			Attempts:      2,
			Crashes:       1,
			Error:         "down",
			RetryMs:       3000,
			Bytes:         2,
			TimesModified: 5,
		}
		list, err := a.Records(ctx, admin.RecordFilter{State: admin.RecordBackoff, Type: "Views", Prefix: "v", Count: 2})
		check(t, err, list, []admin.RecordInfo{want, {Resource: "young", DB: 2, Generation: 8, AgeMs: 1}})
		one, err := a.Record(ctx, "views", 7)
		want.Payload = []byte("\xff\x00")
		check(t, err, one, want)
		generation, err := a.RetryRecord(ctx, "views", 7)
		check(t, err, generation, uint64(9))
		check(t, nil, a.RetryRecords(ctx, list), []error{nil, redis.Nil})
		check(t, nil, a.DropRecords(ctx, list), []error{nil, redis.Nil})
		_, missing := a.Record(ctx, "views", 8)
		_, notRetried := a.RetryRecord(ctx, "views", 8)
		dropped, err := a.DropRecord(ctx, "views", 8)
		check(t, err, []any{missing, notRetried, dropped}, []any{redis.Nil, redis.Nil, false})
	}
}

func TestFailingRecordsAreListedBeforeTheUpgradeHasFinished(t *testing.T) {
	node := clienttest.Start(t, map[string]any{
		"REF.RECORDS COUNT 2 STATE refused": clienttest.Error("ERR STATE must be one of open, queued"),
		"REF.RECORDS COUNT 2 STATE backoff": l{m{"resource", "r", "generation", 9, "attempts", 1}},
		"REF.RECORDS":                       l{},
	})
	a := open(t, client.Config{Addrs: []string{node.Addr}}).Admin()
	list, err := a.FailingRecords(t.Context(), admin.RecordFilter{Count: 2})
	check(t, err, list, []admin.RecordInfo{{Resource: "r", Generation: 9, Attempts: 1}})
}

// The search goes past older records that have not failed, but ends once it has as many as LOCK.STATS counts.
func TestFailingRecordsAreFoundInABacklog(t *testing.T) {
	ready := make(l, 100)
	for i := range ready {
		ready[i] = m{"resource", "r", "generation", i}
	}
	ready[9] = m{"resource", "r", "generation", 9, "attempts", 1}
	for wholeList, stats := range map[bool]any{
		true:  clienttest.Error("NOPERM"),
		false: m{"databases", l{m{"dead-letters", 0, "failing", 1}}},
	} {
		node := clienttest.Start(t, map[string]any{"LOCK.STATS": stats, "REF.RECORDS": func(args []string) any {
			if count, _ := strconv.Atoi(args[2]); args[4] == admin.RecordReady {
				return ready[:min(count, len(ready))]
			}
			return l{}
		}})
		a := open(t, client.Config{Addrs: []string{node.Addr}}).Admin()
		list, err := a.FailingRecords(t.Context(), admin.RecordFilter{Count: 2})
		check(t, err, list, []admin.RecordInfo{{Resource: "r", Generation: 9, Attempts: 1}})
		if got := node.Received(); slices.Contains(got, "REF.RECORDS COUNT 128 STATE ready") != wholeList {
			t.Errorf("with LOCK.STATS %v, the node received %q", stats, got)
		}
	}
}
