package fsm

import (
	"fmt"
	"strings"
	"testing"

	"phonond/fsm/errtext"
	"phonond/redisproto/resp"
)

// coalesce appends an event to a resource's record as a client does, and returns the reply.
func (r *harness) coalesce(resource, event string) resp.Value {
	r.t.Helper()
	owner := fmt.Sprint("w", r.m.Index())
	r.join(resource, owner)
	v := r.do("REF.COALESCE", resource, owner, "", event, "TYPE", "sum", "NOCLAIM", "COALESCE")
	if v.Elems[0].Str == "changed" {
		v = r.do("REF.COALESCE", resource, owner, digestOf(v.Elems[1].Str), v.Elems[1].Str+event, "TYPE", "sum", "NOCLAIM", "COALESCE")
	}
	wantOutcome(r.t, v, "merged")
	return v
}

func (r *harness) storeOldest(resource string) {
	r.t.Helper()
	wantReply(r.t, r.do("REF.DONE", resource, fmt.Sprint(r.claim(resource).Elems[2].Int)), resp.Int(1))
}

func TestUpdatesBehindAnUnstoredRecordCoalesce(t *testing.T) {
	r := newHarness(t)
	r.coalesce("doc", "a")
	r.coalesce("doc", "b")
	r.join("doc", "stays")
	if v := r.coalesce("doc", "c"); v.Elems[2].Int != 0 {
		t.Errorf("a merge beside another reference ends a generation: %s", show(v))
	}
	r.do("REF.RELEASE", "doc", "stays")
	v := r.coalesce("doc", "d")
	generations := r.wantRecords("doc", "ready:a queued:bcd queued:")
	if v.Elems[2].Int != 1 || v.Elems[3].Int != 3 || fmt.Sprint(v.Elems[4].Int) != generations[1] {
		t.Errorf("reply %s, want the end of generation %s with 3 modifications", show(v), generations[1])
	}
	r.storeOldest("doc")
	r.coalesce("doc", "e") // an executor may have claimed the oldest record, and given it up
	r.wantRecords("doc", "ready:bcd queued: queued:e")
	for range 3 {
		r.storeOldest("doc")
	}
	wantReply(t, r.do("KEYS", "*"), resp.List())
}

func TestUpdateCoalescesOnlyIntoTheNewestRecordOfItsType(t *testing.T) {
	r := newHarness(t)
	r.coalesce("doc", "a")
	r.coalesce("doc", "b")
	r.track("doc", "c", "NOCLAIM")
	r.coalesce("doc", "d")
	r.join("doc", "other")
	wantOutcome(t, r.do("REF.COALESCE", "doc", "other", "", "e", "TYPE", "other", "COALESCE"), "merged")
	r.wantRecords("doc", "ready:a queued:b queued:c queued:d queued:e")
}

func TestRecordThatLostReplicasMayHaveStoredTakesNoUpdates(t *testing.T) {
	r := newHarness(t)
	r.coalesce("doc", "a")
	r.coalesce("doc", "b")
	key := resource("doc").completions()
	wantReply(t, r.do("HEXISTS", string(key), coalescingField), resp.Int(1))
	wantReply(t, loaded(t, r.m, BackupBlock, 0).do("HEXISTS", string(key), coalescingField), resp.Int(0))
	r.m.BeginEpoch(Recovery{Wall: r.m.wall + 1000})
	r.coalesce("doc", "c")
	r.coalesce("doc", "d")
	r.wantRecords("doc", "ready:a queued:b queued:cd")
	wantReply(t, r.do("HSET", string(key), coalescingField, "1"), errtext.JobField)
}

func TestSplitWithAnyDigestNeverConflicts(t *testing.T) {
	r := newHarness(t)
	r.join("doc", "stays")
	for _, owner := range []string{"a", "b"} {
		r.join("doc", owner)
		wantReply(t, r.do("REF.COALESCE", "doc", owner, anyDigest, owner, "NOCLAIM"), errtext.Digest)
		wantOutcome(t, r.do("REF.COALESCE", "doc", owner, anyDigest, owner, "SPLIT"), "merged")
	}
	r.wantRecords("doc", "ready:a open:b")
}

func TestMergeOptionsAreInvalidInTheLogWithoutTheirAlias(t *testing.T) {
	r := newHarness(t)
	r.join("doc", "a")
	for _, options := range []string{"MAXAGE 1", "NOCLAIM", "SPLIT", "COALESCE"} {
		wantReply(t, r.run(parseCalls("REF.MERGE doc a " + digestOf("") + " 1 " + options)...)[0], resp.ErrSyntax)
	}
	wantReply(t, r.do("REF.TRACK", "doc", "a", "", "1", "COALESCE"), resp.ErrSyntax)
	wantReply(t, r.do("REF.TRACK", "doc", "a", anyDigest, "1", "SPLIT"), errtext.Digest)
}

func TestPollFindsReadyRecordsWithoutVisitingOtherApplications(t *testing.T) {
	r := newHarness(t)
	for i := range defaultRecordCount + 1 {
		r.track(fmt.Sprint("blog.", i), "1", "TYPE", "post", "NOCLAIM")
	}
	for _, name := range []string{"shop.b", "blog.sum", "shop.a"} {
		r.idle(1)
		r.track(name, "1", "NOCLAIM")
	}
	for options, want := range map[string]string{
		"TYPE sum":              "shop.b blog.sum shop.a",
		"PREFIX shop.":          "shop.b shop.a",
		"PREFIX blog. TYPE sum": "blog.sum",
		"TYPE none":             "",
	} {
		args := strings.Fields("REF.RECORDS STATE ready " + options)
		var got []string
		for _, row := range r.do(args...).Elems {
			got = append(got, row.Field("resource").Str)
		}
		q, _ := parseRecordQuery(callOf(0, args...).Args, recordStates)
		visited, ok := r.m.ks[0].rankings.records.readyIndex.candidates(&q, defaultRecordCount)
		if strings.Join(got, " ") != want || !ok || len(visited) != len(got) {
			t.Errorf("%s: %q from %d candidates (%t), want %q", options, got, len(visited), ok, want)
		}
	}
	if rows := r.do("REF.RECORDS", "STATE", "ready", "TYPE", "post").Elems; len(rows) != defaultRecordCount {
		t.Errorf("%d records of a long backlog, want %d", len(rows), defaultRecordCount)
	}
}
