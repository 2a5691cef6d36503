package status

import (
	"encoding/json"
	"slices"
	"testing"
)

// released is a status with every field, as release 0.7.0 encodes it.
const released = `{"Group":"g","Node":"a","Replica":"a#7","Epoch":1,"State":"leader","Serving":true,"Term":2,"Leader":"a",` +
	`"Voters":["a"],"Learners":["b"],"Replicas":["a#7","b"],"Settled":true,"Changing":"c","Leases":true,"Leased":true,` +
	`"LastLog":3,"Commit":4,"Applied":5,"Digest":6,"Clock":7,"Token":8,"Bytes":9,"Reaped":10,` +
	`"Space":{"Level":1,"Free":11,"Room":12,"Slow":true,"Headroom":34},"LogWrite":13,"DiskWait":14,"SlowDisk":true,"LastContact":15,` +
	`"Recent":16,"Done":17,"Peers":[{"Node":"b","Replica":"b","Voter":false,"Last":18,"Filling":true,` +
	`"Space":{"Level":0,"Free":0,"Room":0,"Slow":false},"Contact":19}],"CachedScripts":20,"Refusal":"r","ClientRefusal":"p",` +
	`"MemoryUsed":21,"MemoryLimit":22,"MemoryFull":true,"Sessions":35,` +
	`"Elected":23,"Entries":24,"Requests":25,"Scripts":26,"ScriptRetries":27,` +
	`"Waiting":28,"Snapshots":29,"SnapshotBytes":30,"SnapshotStall":31,"SnapshotTook":32,"RestoreTook":33}`

func TestStatusKeepsItsReleasedEncoding(t *testing.T) {
	var s Status
	if err := json.Unmarshal([]byte(released), &s); err != nil {
		t.Fatal(err)
	}
	if got, _ := json.Marshal(s); string(got) != released {
		t.Errorf("encoded as\n%s, want\n%s", got, released)
	}
	if got, want := s.Members(), []Member{{Name: "a#7", Voter: true}, {Name: "b"}}; !slices.Equal(got, want) {
		t.Errorf("Members() = %v, want %v", got, want)
	}
}
