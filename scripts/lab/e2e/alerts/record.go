//go:build unix

package alerts

import (
	"fmt"

	"phonond/scripts/harness/proctest"
)

const resource, worker = "views", "worker"

// unstoredRecord plays a worker that cannot store its record, and the operator who drops it.
type unstoredRecord struct {
	node                *proctest.Node
	session, generation string
}

// merge creates the record, and leaves it unclaimed.
func (r *unstoredRecord) merge() error {
	session, err := r.node.Call("SESSION.OPEN", "3600000")
	if err != nil {
		return err
	}
	r.session = session.Str
	if _, err := r.node.Call("REF.ACQUIRE", resource, worker, "SESSION", r.session); err != nil {
		return err
	}
	_, err = r.node.Call("REF.MERGE", resource, worker, "", "payload", "MAXAGE", "3600000", "NOCLAIM")
	return err
}

// fail returns a step that claims the record and reports a failure.
func (r *unstoredRecord) fail(maxAttempts string) func() error {
	return func() error {
		if r.generation != "" { // ends the backoff
			if _, err := r.node.Call("REF.RETRY", resource, r.generation); err != nil {
				return err
			}
		}
		claim, err := r.node.Call("REF.CLAIM", resource, worker, "SESSION", r.session)
		if err != nil {
			return err
		}
		if claim.Elems[0].Str != "claimed" {
			return fmt.Errorf("REF.CLAIM replied %v", claim)
		}
		r.generation = fmt.Sprint(claim.Elems[1].Int)
		_, err = r.node.Call("REF.FAIL", resource, fmt.Sprint(claim.Elems[2].Int), "the database is down", "MAXATTEMPTS", maxAttempts)
		return err
	}
}

func (r *unstoredRecord) drop() error {
	_, err := r.node.Call("REF.DROP", resource, r.generation)
	return err
}
