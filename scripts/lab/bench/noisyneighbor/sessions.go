//go:build unix

package noisyneighbor

import (
	"context"
	"fmt"
	"strings"
	"time"

	"phonond/scripts/harness/proctest"
)

// endKind is the way in which a session ends.
type endKind string

const (
	byClose      endKind = "SESSION.CLOSE"
	byConnection endKind = "disconnect"
	byExpiry     endKind = "expiry"
)

// sessionEnd returns a workload that ends sessions, each holding n references (REF.ACQUIRE) to distinct
// resources. It lasts until all references are released.
func sessionEnd(how endKind, sessions, n int) work {
	name := fmt.Sprintf("%s, %d x %d references", how, sessions, n)
	resource := func(session, i int) string { return fmt.Sprintf("%s/%d/%07d", name, session, i) }
	var owner *worker
	var ids []string
	prepare := func(w *worker) (err error) {
		if owner, err = newWorker(w.ctx, w.addr, w.o); err != nil {
			return err
		}
		open := []string{"SESSION.OPEN", "5000", "CONN"}
		if how == byExpiry {
			open = open[:2]
		}
		for range sessions {
			id, err := owner.Must(open...)
			if err != nil {
				return err
			}
			ids = append(ids, id.Str)
		}
		for from := 0; from < sessions*n && err == nil; from += batch {
			err = owner.Bulk(min(batch, sessions*n-from), func(i int) []string {
				session := (from + i) / n
				return []string{"REF.ACQUIRE", resource(session, (from+i)%n), "owner", "SESSION", ids[session]}
			})
			if err == nil && how == byExpiry {
				err = owner.Bulk(sessions, func(i int) []string { return []string{"SESSION.KEEPALIVE", ids[i]} })
			}
		}
		return err
	}
	return work{
		name:        name,
		phonondOnly: true,
		prepare:     prepare,
		do: func(w *worker) error {
			for _, id := range ids {
				if how != byClose {
					break
				}
				// On a slow machine SESSION.CLOSE times out, while the cluster keeps releasing the references.
				if err := w.run("SESSION.CLOSE", id); err != nil && !strings.HasPrefix(err.Error(), "TIMEOUT the session ") {
					return err
				}
			}
			owner.Close()
			for session := range ids {
				// References are released in the order of their names.
				if err := awaitUnreferenced(w.Conn, resource(session, n-1)); err != nil {
					return err
				}
			}
			return nil
		},
	}
}

func awaitUnreferenced(c *proctest.Conn, resource string) error {
	return proctest.Poll(context.Background(), time.Minute, 10*time.Millisecond, func() error {
		count, err := c.Must("REF.COUNT", resource)
		if err == nil && count.Int > 0 {
			return fmt.Errorf("%q is still referenced after a minute", resource)
		}
		return proctest.Final(err)
	})
}
