package lockquery

import (
	"context"
	"strconv"
	"time"

	"phonond/cluster/internal/commands/lockquery/deadlock"
	"phonond/redisproto"
	"phonond/redisproto/resp"
)

// deadlockAge is how old every grant and wait of a deadlock must be. The groups are read at slightly different
// times, and the threads of busy sessions form cycles that resolve by themselves.
const deadlockAge = 2 * time.Second

// Deadlocks returns the deadlocks among the locks of all groups and databases, or an error reply.
func (c *Commands) Deadlocks(ctx context.Context) (cycles [][]deadlock.Wait, errReply resp.Value) {
	replies, errReply := c.askOwners(ctx, 0, "lock.waits", strconv.FormatInt(deadlockAge.Milliseconds(), 10))
	if errReply.IsError() {
		return nil, errReply
	}
	client := func(v resp.Value) deadlock.Client {
		return deadlock.Client{Owner: v.Field("owner").Str, Session: v.Field("session").Str}
	}

	var locks []deadlock.Lock
	for _, v := range concat(replies) {
		l := deadlock.Lock{
			DB:     int(v.Field("db").Int),
			Key:    v.Field("key").Str,
			Shared: v.Field("shared").Int == 1,
			Limit:  v.Field("limit").Int,
		}
		for _, h := range v.Field("holders").Elems {
			l.Holders = append(l.Holders, deadlock.Holder{Client: client(h), Permits: h.Field("holds").Int})
		}
		for _, w := range v.Field("waiters").Elems {
			l.Waiters = append(l.Waiters, deadlock.Waiter{
				Client:  client(w),
				Shared:  w.Field("shared").Int == 1,
				Multi:   w.Field("multi").Int == 1,
				Permits: w.Field("permits").Int,
				AgeMs:   w.Field("age-ms").Int,
			})
		}
		locks = append(locks, l)
	}
	return deadlock.Find(locks), errReply
}

// listDeadlocks implements LOCK.DEADLOCKS.
func (c *Commands) listDeadlocks(client *redisproto.Client, _ [][]byte) resp.Value {
	cycles, errReply := c.Deadlocks(client.Context())
	if errReply.IsError() {
		return errReply
	}
	return resp.ListOf(cycles, func(cycle []deadlock.Wait) resp.Value { return resp.ListOf(cycle, showWait) })
}

func showWait(w deadlock.Wait) resp.Value {
	return resp.Fields("owner", w.Owner, "session", w.Session, "db", w.Lock.DB, "key", w.Lock.Key, "age-ms", w.AgeMs,
		"blocker", w.Blocker.Owner, "blocker-session", w.Blocker.Session, "queued", w.Queued)
}

// deadlockTimeout bounds how long a scrape waits for the groups' wait-for graphs.
const deadlockTimeout = time.Second

// CountDeadlocks returns the number of deadlocks in the cluster. Only the system group's leader checks.
func (c *Commands) CountDeadlocks(ctx context.Context) (count int, ok bool) {
	if !c.State.LeadsSystem() {
		return 0, false
	}
	ctx, cancel := context.WithTimeout(ctx, deadlockTimeout)
	defer cancel()
	cycles, errReply := c.Deadlocks(ctx)
	return len(cycles), !errReply.IsError()
}
