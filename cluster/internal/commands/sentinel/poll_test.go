package sentinel

import (
	"encoding/json"
	"testing"
)

// Nodes of different releases exchange these messages.
func TestPollWireFormat(t *testing.T) {
	leads := map[string]epoch{"east": {1, 7}, "west": {0, 2}}
	const encoded = `{"east":{"generation":1,"term":7},"west":{"term":2}}`
	for want, message := range map[string]any{
		`{"known":null}`:            poll{},
		`{"known":{}}`:              poll{Known: map[string]epoch{}},
		`{"known":` + encoded + `}`: poll{Known: leads},
		`{"known":null,"from":"a","reached":{"b":false},"referred":["east"]}`: poll{
			From:     "a",
			Reached:  map[string]bool{"b": false},
			Referred: []string{"east"},
		},
		`{"leads":null,"substitute":"b","down":["east"]}`: report{Substitute: "b", Down: []string{"east"}},
		`{"leads":` + encoded + `,"sentinel":"a:1","replica":"a:2"}`: report{
			node:     "a",
			Leads:    leads,
			Sentinel: "a:1",
			Replica:  "a:2",
		},
	} {
		if got, err := json.Marshal(message); err != nil || string(got) != want {
			t.Errorf("got %s, %v; want %s", got, err, want)
		}
	}
}
