package lockquery

import (
	"maps"
	"slices"

	"phonond/redisproto"
	"phonond/redisproto/resp"
)

// statsFields are the fields of a database in LOCK.STATS.
var statsFields = []struct {
	name string
	age  bool // the groups' values are combined by maximum, not by sum
}{
	{name: "keys"},
	{name: "locks"},
	{name: "waiters"},
	{name: "resources"},
	{name: "references"},
	{name: "completions"},
	{name: "dead-letters"},
	{name: "failing"},
	{name: "oldest-record-ms", age: true},
	{name: "oldest-completion-ms", age: true},
}

// lockStats implements LOCK.STATS.
func (c *Commands) lockStats(client *redisproto.Client, _ [][]byte) resp.Value {
	replies, errReply := c.askOwners(client.Context(), 0, "lock.counts")
	if errReply.IsError() {
		return errReply
	}
	return combineStats(replies)
}

// combineStats combines the groups' replies to LOCK.COUNTS.
func combineStats(replies []resp.Value) resp.Value {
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
			for _, counts := range byDB[db] {
				v := counts.Field(f.name)
				if f.age {
					total = max(total, v.Int)
				} else {
					total += v.Int
				}
			}
			fields = append(fields, f.name, total)
		}
		databases = append(databases, resp.Fields(fields...))
	}
	return resp.Fields("sessions", sessions, "databases", resp.List(databases...))
}
