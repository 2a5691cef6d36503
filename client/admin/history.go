package admin

import "context"

// NodeHistory holds a node's metrics and events of the last hour.
type NodeHistory struct {
	Node   string    `json:"node"`
	Region string    `json:"region"`
	From   int64     `json:"from"` // Unix seconds of the first value in each series
	Step   int64     `json:"step"` // the time between two values, in seconds
	Series []Measure `json:"series"`
	Events []Event   `json:"events"`
	// Unreachable is true if the node did not respond. Its history is then a copy, which ends when it last did.
	Unreachable bool `json:"unreachable,omitempty"`
}

// Measure is a time series, oldest value first. -1 means no data.
type Measure struct {
	What   string  `json:"what"`  // the name of the series
	Group  string  `json:"group"` // the Raft group; "" if the series covers the whole node
	Values []int64 `json:"values"`
}

// Event is something that happened on a node.
type Event struct {
	At    int64  `json:"at"` // Unix time in ms
	What  string `json:"what"`
	Group string `json:"group"` // the Raft group; "" if the event concerns the whole node
	Who   string `json:"who"`   // the user, for operator actions
	Node  string `json:"node"`  // the affected node; "" for the reporting node

	// Audit log entries have the client's address and an outcome: "ok", "denied", "reply 0", or "error"
	// followed by the error prefix.
	Client  string `json:"client"`
	Outcome string `json:"outcome"`
}

// History returns each node's history after since, in Unix seconds, going back at most an hour.
func (a Admin) History(ctx context.Context, since int64) ([]NodeHistory, error) {
	return readAs[[]NodeHistory](ctx, a.conn, "PHONON.HISTORY", "SINCE", since)
}
