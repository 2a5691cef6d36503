package lockquery

import (
	"maps"
	"slices"

	"phonond/redisproto"
	"phonond/redisproto/resp"
)

// statsFields are the fields of a database in LOCK.STATS.
var statsFields = []struct {
	name    string
	age     bool // the groups' values are combined by maximum, not by sum
	records bool // known only if the groups track records
}{
	{name: "keys"},
	{name: "locks"},
	{name: "waiters"},
	{name: "resources"},
	{name: "references"},
	{name: "completions"},
	{name: "dead-letters", records: true},
	{name: "failing", records: true},
	{name: "oldest-record-ms", age: true, records: true},
	{name: "oldest-completion-ms", age: true, records: true},
}

// lockStats implements LOCK.STATS.
func (c *Commands) lockStats(client *redisproto.Client, _ [][]byte) resp.Value {
	replies, errReply := c.askOwners(client.Context(), 0, "lock.counts")
	if errReply.IsError() {
		return errReply
	}
	return combineStats(replies, !c.legacyUntrackedRecords())
}

// combineStats combines the groups' replies to LOCK.COUNTS. A field that is not known for every group is omitted,
// so that it cannot be mistaken for zero.
func combineStats(replies []resp.Value, tracksRecords bool) resp.Value {
	sessions := int64(0)
	byDB := map[int64][]resp.Value{}
	for _, reply := range replies {
		sessions += reply.Field("sessions").Int
		for _, counts := range reply.Field("databases").Elems {
			db := counts.Field("db").Int
			byDB[db] = append(byDB[db], counts)
		}
	}

	var databases []resp.Value
	for _, db := range slices.Sorted(maps.Keys(byDB)) {
		fields := []any{"db", db}
		for _, f := range statsFields {
			total := int64(0)
			known := tracksRecords || !f.records
			for _, counts := range byDB[db] {
				v := counts.Field(f.name)
				known = known && v.Kind == resp.Integer
				if f.age {
					total = max(total, v.Int)
				} else {
					total += v.Int
				}
			}
			if known {
				fields = append(fields, f.name, total)
			}
		}
		databases = append(databases, resp.Fields(fields...))
	}
	return resp.Fields("sessions", sessions, "databases", resp.List(databases...))
}
