// Package lineage decides which cluster may write a guard in an application's database: see ADR 64.
//
// A cluster's lineage is the id of the first cluster in its chain of restores. A guard names the cluster that wrote it
// last. Another cluster takes it over only if it is of the same lineage, and was restored after that write. So the
// successor of a lost cluster goes on, and neither a test cluster nor a practice restore does.
package lineage

import (
	"net/url"
	"strconv"
)

// Dev is the id and the lineage of every cluster of "phonond dev", so that each succeeds the previous one.
const Dev = "dev"

// Cluster identifies the cluster that makes a call. A state machine does not know it, so the client's node appends it
// to the calls of commands with the flag command.Lineage.
type Cluster struct {
	ID, Lineage string
	// Restored is when a backup of another cluster was last restored into this one, in Unix ms, or 0.
	Restored int64
}

// Writer is the cluster that a guard names.
type Writer struct {
	ID, Lineage string
	Time        int64 // of its last write, in Unix ms
}

// Succeeds reports whether the cluster may write a guard after w.
func (c Cluster) Succeeds(w Writer) bool {
	return w.ID == c.ID || w.Lineage == c.Lineage && w.Time <= c.Restored
}

// String returns the form in which the cluster is logged.
func (c Cluster) String() string {
	return url.Values{"id": {c.ID}, "lineage": {c.Lineage}, "restored": {strconv.FormatInt(c.Restored, 10)}}.Encode()
}

// Parse is the inverse of [Cluster.String].
func Parse(text string) (c Cluster, ok bool) {
	values, _ := url.ParseQuery(text)
	restored, err := strconv.ParseInt(values.Get("restored"), 10, 64)
	c = Cluster{ID: values.Get("id"), Lineage: values.Get("lineage"), Restored: restored}
	return c, err == nil && c.ID != "" && c.Lineage != ""
}
