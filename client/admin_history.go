package client

import "context"

// NodeHistory is what a node has measured in the last hour, and what happened there.
type NodeHistory struct {
	Node   string    `json:"node"`
	Region string    `json:"region"`
	From   int64     `json:"from"` // Unix time in seconds of the first value of each measure
	Step   int64     `json:"step"` // the time between two values, in seconds
	Series []Measure `json:"series"`
	Events []Event   `json:"events"`
}

// Measure has the values of one measure, the oldest first. A value is -1 if there was nothing to measure.
type Measure struct {
	What   string  `json:"what"`  // as in the table of docs/operate.md
	Group  string  `json:"group"` // "" if it is about the whole node
	Values []int64 `json:"values"`
}

// Event is something that happened on a node.
type Event struct {
	At    int64  `json:"at"` // Unix time in ms
	What  string `json:"what"`
	Group string `json:"group"` // "" if it is about the whole node
	Who   string `json:"who"`   // the user, for what an operator did
	Node  string `json:"node"`  // the node that it is about, "" if that is the one that tells it

	// Entries of the audit log have the client's address, and an outcome: "ok", "denied", "reply 0", or "error" with the first word
	// of the error.
	Client  string `json:"client"`
	Outcome string `json:"outcome"`
}

// History returns the last hour of each node that answers, or what came after a Unix time in seconds.
func (a Admin) History(ctx context.Context, since int64) ([]NodeHistory, error) {
	return readAs[[]NodeHistory](ctx, a.c, "PHONON.HISTORY", "SINCE", since)
}
