// Package serial checks a history of transactions for strict serializability, by the list-append method of Elle (Kingsbury and
// Alvaro, VLDB 2020). Package appendworkload generates such histories.
//
// Every key holds a list, and every value is appended once. So the longest read of a key gives the order of its writes, and each
// read shows which writes came before it. These dependencies, the order within a connection, and the order in real time are the
// edges of a graph. The history is strictly serializable if the graph has no cycle and no read is wrong in itself. There is no
// search: the check takes O(n log n) time in the size of the history, and always decides.
package serial

import (
	"time"

	"phonond/scripts/lab/history"
)

// Op is an append to a key or a read of it.
type Op struct {
	Key   string
	Value int   // the appended value, unique in the history; 0 for a read
	List  []int // the list that a read returned
}

// Txn is a transaction: operations that take effect at one instant, in their order.
type Txn struct {
	Node string // the node that the client was connected to
	What string // how the transaction was sent, for reports
	Ops  []Op
	// Outcome determines how the transaction is checked. Only answered transactions have reads. One with an
	// unknown outcome took effect if a read shows one of its values, or if a client was notified of it.
	Outcome history.Outcome
	// If the transaction takes effect, it does so between Call and Return. Return is [history.Never] if there is no such bound.
	Call, Return time.Duration
	// Staleness is how long before Call the transaction may take effect: the bound of a READONLY read.
	Staleness time.Duration
	// After lists earlier transactions of the same connection that must take effect first.
	After   []*Txn
	Notices []Notice
}

// Notice records that a client learned of a transaction's effect other than by a read, for example from an
// event or a message. The transaction has taken effect by then, even if its own client is still waiting.
type Notice struct {
	At   time.Duration
	How  string // how the client learned of the effect, such as "a keyspace event"
	Node string // the node that the client was connected to
}

func (n Notice) String() string { return n.How + " at " + n.Node }

// end returns when t was first known to have taken effect, and the notification if one preceded the reply.
func (t *Txn) end() (at time.Duration, by *Notice) {
	at = t.Return
	for i, n := range t.Notices {
		if n.At < at {
			at, by = n.At, &t.Notices[i]
		}
	}
	return at, by
}

// Kind classifies a violation of strict serializability.
type Kind string

// The kinds of anomalies.
const (
	Cycle             Kind = "dependency cycle"
	AbortedRead       Kind = "aborted read"        // the effect of a rejected transaction is visible
	IntermediateRead  Kind = "intermediate read"   // only some of a transaction's appends to a key are visible, or in another order
	InternalRead      Kind = "internal read"       // a transaction does not see exactly its own earlier appends
	GarbageRead       Kind = "garbage read"        // a read returns a value that nobody has appended to the key
	Duplicate         Kind = "duplicate append"    // a value is in a list twice
	IncompatibleOrder Kind = "incompatible orders" // of two reads of a key, neither is a prefix of the other
)

// Anomaly is a violation of strict serializability.
type Anomaly struct {
	Kind    Kind
	Details string
}

func (a Anomaly) String() string {
	return "not strictly serializable: " + string(a.Kind) + ": " + a.Details
}

// maxAnomalies is the maximum number of anomalies reported per kind.
const maxAnomalies = 3

// Check returns the anomalies of a history, none if it is strictly serializable.
func Check(txns []*Txn) []Anomaly {
	c := analyze(txns)
	for _, cycle := range c.graph.cycles(maxAnomalies) {
		c.report(Cycle, "%s", c.describeCycle(cycle))
	}
	return c.anomalies
}

// analyze builds the graph, and reports the anomalies other than cycles.
func analyze(txns []*Txn) *checker {
	c := newChecker(txns)
	c.orderVersions()
	c.checkReads()
	c.addUnreadAppends()
	c.addSessionOrder()
	c.addRealTimeOrder()
	return c
}
