package mirrortoredis

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"phonond/cluster/internal/tasks"
	"phonond/fsm"
	"phonond/fsm/changefeed"
	"phonond/redisproto/command"
)

func (m *mirror) Verify() {
	for _, c := range m.all() {
		mine := c.isWriterOrVacant()
		start := false
		c.comparison.update(func(r *Comparison) {
			start = mine && !r.Running
			switch {
			case start:
				*r = Comparison{Group: c.group, Node: m.cfg.Node, Running: true}
			case !mine:
				*r = Comparison{}
			}
		})
		if start {
			m.tasks.Go(func() { c.verify(m.ctx) })
		}
	}
}

func (m *mirror) Verified() (list []Comparison) {
	for _, c := range m.all() {
		if r := c.comparison.load(); r.Group != "" {
			list = append(list, r)
		}
	}
	return list
}

// Comparison limits.
const (
	maxExamples  = 20
	verifyBytes  = 4 << 20          // maximum size of the values read per pipeline
	verifyRounds = 5                // how often keys that keep changing are rechecked
	catchUpTime  = 30 * time.Second // how long a comparison waits for the replica, or the copy, to catch up
)

// verifier compares the target with the keys of one group.
type verifier struct {
	*copier
	conn *connection // separate from copier.conn, which the copier uses concurrently
}

// verify compares all keys. A key that differs is only a suspect, because its last change may still be in
// flight. Suspects are rechecked once the copy has caught up.
func (c *copier) verify(ctx context.Context) {
	began := time.Now()
	err := c.verifyAll(ctx)
	c.comparison.update(func(r *Comparison) {
		r.Running = false
		r.TookMs = time.Since(began).Milliseconds()
		r.Keys = r.Compared
		if err != nil {
			r.Error = err.Error()
		}
	})
}

func (c *copier) verifyAll(ctx context.Context) error {
	if err := c.awaitLeaderIndex(ctx); err != nil {
		return err
	}
	conn, err := c.mirror.dial(ctx, c.cursorKey())
	if err != nil {
		return err
	}
	defer conn.close()

	v := &verifier{copier: c, conn: conn}
	c.comparison.update(func(r *Comparison) { r.Keys = v.keys() })
	var suspects []dbKey
	for db := range command.Databases {
		if err := v.findUncovered(ctx, db); err != nil {
			return err
		}
		if to, ok := c.mirror.cfg.Target.database(db); ok {
			found, err := v.database(ctx, db, to)
			if err != nil {
				return err
			}
			suspects = append(suspects, found...)
		}
	}

	if suspects, err = v.withoutNeighbors(ctx, suspects); err != nil {
		return err
	}
	for round := 1; len(suspects) > 0; round++ {
		if err := v.catchUp(ctx); err != nil {
			return err
		}
		if suspects, err = v.recheck(ctx, suspects, round == verifyRounds); err != nil {
			return err
		}
	}
	return nil
}

// awaitLeaderIndex waits until the replica has applied what its leader has, because matching a stale replica would prove
// nothing. Contact with the leader is not enough: after a partition, heartbeats resume long before the replica has
// caught up.
func (c *copier) awaitLeaderIndex(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, catchUpTime)
	defer cancel()
	var wanted, applied uint64
	for answered := false; ; {
		if age, reason := c.replicaAge(); age >= staleAfter {
			return errors.New(reason)
		}
		var err error
		if !answered { // only the first answer counts, or the replica of a busy group might never reach the index
			wanted, err = c.source.LeaderIndex(ctx)
			answered = err == nil
		}
		c.source.View(func(m fsm.State) { applied = m.Index() })
		switch {
		case answered && applied >= wanted:
			return nil
		case tasks.Sleep(ctx, heartbeatInterval/4):
		case answered:
			return errors.New("the replica on this node is behind its leader: see \"phononctl status\"")
		default:
			return fmt.Errorf("cannot tell whether the replica on this node is up to date: %w", err)
		}
	}
}

// withoutNeighbors removes the suspects that belong to another mirror.
func (v *verifier) withoutNeighbors(ctx context.Context, suspects []dbKey) ([]dbKey, error) {
	if len(suspects) == 0 {
		return nil, nil
	}
	found, err := v.searchCursors(ctx, v.conn)
	if err != nil {
		return nil, err
	}
	others, err := v.readNeighbors(ctx, v.conn, found)
	return slices.DeleteFunc(suspects, func(k dbKey) bool {
		if to, _ := v.mirror.cfg.Target.database(k.db); !others.own(to, k.key) {
			return false
		}
		var ours bool
		v.source.View(func(m fsm.State) { _, ours = payload(m, k.db, k.key) })
		return !ours
	}), err
}

// keys returns how many keys the group has, whether they are copied or not.
func (v *verifier) keys() (n uint64) {
	v.source.View(func(m fsm.State) {
		for db := range command.Databases {
			n += uint64(size(m, db))
		}
	})
	return n
}

// size returns how many keys a database has.
func size(m fsm.State, db int) int {
	return int(m.Read(command.Call{DB: db, Args: [][]byte{[]byte("DBSIZE")}}).Int)
}

// database compares the group's database db with the target's database to. It returns the keys that differ, and those
// that the target should not have.
func (v *verifier) database(ctx context.Context, db, to int) (suspects []dbKey, err error) {
	for cursor, first := uint64(0), true; first || cursor != 0; first = false {
		var list []item
		v.source.View(func(m fsm.State) {
			cursor = m.Images(db, cursor, pageSize, func(key string, i changefeed.Image) {
				if v.isCopied(m, db, key, i) {
					list = append(list, item{key: key, image: i})
				}
			})
		})
		differing, err := v.differing(ctx, to, list)
		if err != nil {
			return nil, err
		}
		for key := range differing {
			suspects = append(suspects, dbKey{db: db, key: key})
		}
		v.comparison.update(func(r *Comparison) { r.Compared += uint64(len(list)) })
	}

	// A SCAN both starts and ends with the cursor "0", so "" stands for a scan that has not started.
	for from := ""; from != "0"; {
		keys, next, err := v.scan(ctx, v.conn, to, max(from, "0"))
		if err != nil {
			return nil, err
		}
		for n := 0; n < len(keys); n += pageSize {
			v.source.View(func(m fsm.State) {
				for _, key := range keys[n:min(n+pageSize, len(keys))] {
					if v.isExtra(m, db, key) {
						suspects = append(suspects, dbKey{db: db, key: key})
					}
				}
			})
		}
		from = next
	}
	return suspects, nil
}

// catchUp waits until all changes that this node has applied are in the target, and no resync is due.
func (v *verifier) catchUp(ctx context.Context) error {
	var epoch, version uint64
	v.source.View(func(m fsm.State) { epoch, version = m.Epoch(), m.StateVersion() })

	began := time.Now()
	for {
		if err := v.conn.watch(ctx); err != nil {
			return err
		}
		at := v.conn.cursor
		if sameGeneration(at.generation, v.replicaGeneration()) && at.epoch >= epoch && at.version >= version {
			if due, err := v.resyncDue(ctx); !due || err != nil {
				return err
			}
		}
		if time.Since(began) > catchUpTime {
			return fmt.Errorf("timed out waiting for the mirror to catch up: see \"phononctl mirror status\"")
		}
		if !tasks.Sleep(ctx, heartbeatInterval/4) {
			// Do not use copier.wait, which would consume the copier's wake-up signal.
			return ctx.Err()
		}
	}
}

// resyncDue reports whether a key migration or recovery has finished for which no resync has started yet.
func (v *verifier) resyncDue(ctx context.Context) (bool, error) {
	if v.mirror.cfg.Layout.Moving() {
		return false, nil
	}
	var own string
	v.source.View(func(m fsm.State) { own = m.Ownership() })
	others, err := v.readOthers(ctx, v.conn)
	return v.conn.cursor.basis != basisOf(own, others), err
}

// recheck compares the suspects again, and counts those that still differ. Keys that changed during
// the comparison are returned for the next round; in the last round they are ignored.
func (v *verifier) recheck(ctx context.Context, suspects []dbKey, last bool) (remain []dbKey, err error) {
	for n := 0; n < len(suspects); n += pageSize {
		for _, s := range suspects[n:min(n+pageSize, len(suspects))] {
			to, _ := v.mirror.cfg.Target.database(s.db)
			var i changefeed.Image
			var toCopy bool
			v.source.View(func(m fsm.State) { i, toCopy = payload(m, s.db, s.key) })
			differs, err := v.compareKey(ctx, to, s.key, i, toCopy)
			if err != nil {
				return nil, err
			}
			if differs == same {
				continue
			}

			// A difference proves nothing if the key has changed meanwhile, or if the target has just let it expire.
			// Expiry is checked only for a key that the target lacks; in the other cases, i may be nil.
			if v.changedSince(s, i, toCopy) || differs == missing && v.expires(i) {
				if !last {
					remain = append(remain, s)
				}
				continue
			}
			v.comparison.update(func(r *Comparison) { r.found(differs, s) })
		}
	}
	return remain, nil
}

// changedSince reports whether a key has migrated or changed since [payload] returned i and toCopy.
func (v *verifier) changedSince(k dbKey, i changefeed.Image, toCopy bool) (changed bool) {
	v.source.View(func(m fsm.State) {
		now, there := payload(m, k.db, k.key)
		if !m.Serves([]byte(k.key)) || there != toCopy {
			changed = true
			return
		}
		changed = there && now.Version() != i.Version()
	})
	return changed
}

// expires reports whether a key is about to expire, or may just have expired in the target.
func (v *verifier) expires(i changefeed.Image) bool {
	if i.ExpireAt() == 0 {
		return false
	}
	var now int64
	clock := v.source.Now()
	// The offset converts the cluster clock to Unix time in ms.
	v.source.View(func(m fsm.State) { now = clock + m.Offset() })
	return i.ExpireAt() <= now+ttlTolerance
}

func (r *Comparison) found(d difference, s dbKey) {
	switch d {
	case missing:
		r.Missing++
	case extra:
		r.Extra++
	case different:
		r.Different++
	case ttl:
		r.TTL++
	}
	if len(r.Examples) < maxExamples {
		r.Examples = append(r.Examples, fmt.Sprintf("database %d, %.200q: %s", s.db, s.key, d))
	}
}
