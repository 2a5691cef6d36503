//go:build unix

package merging

import (
	"fmt"
	"strings"

	"phonond/redisproto/resp"
	"phonond/scripts/lab/e2e/exactlyonce/ledger"
	"phonond/scripts/lab/e2e/exactlyonce/rig"
)

// The steps by which a client's cache merges an update into the cluster, and stores the result.
const (
	stepAcquire = "acquire"
	stepProbe   = "probe"   // REF.MERGE without an update, by which a client of 0.7.0 tests for the command
	stepMerge   = "merge"   // REF.MERGE that expects no earlier update of the record
	stepRemerge = "remerge" // REF.MERGE retried after the reply "changed", which returns another client's update
	stepInspect = "inspect" // REF.INFO, to look for a result that still has to be stored
	stepWait    = "wait"    // REF.CLAIM, to claim a result that still has to be stored
	stepStore   = "store"   // the worker's write of the final record to the test's fake database
	stepDone    = "done"
)

// step is a step of the protocol for one record.
type step struct{ name, record string }

// point is a moment at which a fault can be injected: before a step takes effect, or after it has and before
// the worker learns of it.
type point struct {
	step
	after bool
}

// takesOver reports whether the step looks for a result to store that the worker's own merge did not return.
func (s step) takesOver() bool { return s.name == stepInspect || s.name == stepWait }

func (p point) String() string {
	side := "before"
	if p.after {
		side = "after"
	}
	return strings.TrimSuffix(side+"-"+p.name+"-"+p.record, "-")
}

// message is a message of the merge protocol.
type message rig.Message

// point maps a message to its protocol point. prefix precedes the record names in keys. ok is false if the
// message is not a step for such a record.
func (m message) point(prefix string) (p point, ok bool) {
	p.after = m.Reply != nil
	key, payload := m.write()
	if key == "" && len(m.Args) > 1 {
		key = m.Args[1]
	}
	switch m.Args[0] {
	case "REF.ACQUIRE":
		p.name = stepAcquire
	case "REF.MERGE":
		if !ledger.IDPattern.MatchString(payload) {
			p.name = stepProbe
			return p, true
		}
		p.name = stepMerge
		if m.Args[3] != "" {
			p.name = stepRemerge
		}
	case "REF.INFO":
		p.name = stepInspect
	case "REF.CLAIM":
		p.name = stepWait
	case "REF.DONE":
		p.name = stepDone
	default:
		return p, false
	}
	_, p.record, ok = strings.Cut(key, prefix)
	return p, ok
}

// String returns a request with its reply, for traces.
func (m message) String() string {
	request := strings.Join(m.Args, " ")
	if m.Reply == nil {
		return request
	}
	return request + " -> " + format(*m.Reply)
}

func format(v resp.Value) string {
	switch v.Kind {
	case resp.Array:
		var elems []string
		for _, e := range v.Elems {
			elems = append(elems, format(e))
		}
		return fmt.Sprint(elems)
	case resp.Integer:
		return fmt.Sprint(v.Int)
	case resp.Null.Kind, resp.NullArray.Kind:
		return "nil"
	}
	return v.Str
}

// write returns the key and the serialized value if the request writes a cache's update, else empty strings.
func (m message) write() (resource, payload string) {
	if m.Args[0] == "REF.MERGE" && len(m.Args) > 4 {
		return m.Args[1], m.Args[4]
	}
	return "", ""
}

// merges reports whether the request merges an update.
func (m message) merges() bool {
	resource, _ := m.write()
	return resource != ""
}

// merged returns the IDs of the test updates (events) whose write the reply acknowledges.
func (m message) merged() []string {
	if m.Reply == nil || len(m.Reply.Elems) == 0 || m.Reply.Elems[0].Str != "merged" {
		return nil
	}
	_, payload := m.write()
	return ledger.IDPattern.FindAllString(payload, -1)
}
