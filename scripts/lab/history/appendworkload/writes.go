package appendworkload

import (
	"fmt"
	"strconv"
	"time"

	"phonond/redisproto/resp"
	"phonond/scripts/lab/history"
	"phonond/scripts/lab/history/serial"
)

// writeOne appends with a single command, and reads its own write.
func (c *client) writeOne() {
	k := c.target(c.w.cell().some(c.rng, 2))
	c.write(single(k.append(c.w.newValue())))
	c.read(k)
}

// mix returns the steps of a transaction. The first is an append; the others are appends or reads.
func (c *client) mix(cell *cell) (steps []step) {
	for i, k := range cell.some(c.rng, 2+c.rng.IntN(3)) {
		if i == 0 || c.rng.IntN(3) > 0 {
			steps = append(steps, k.append(c.w.newValue()))
		} else {
			steps = append(steps, k.read())
		}
	}
	return steps
}

func (c *client) writeSeveral() {
	steps := c.mix(c.w.cell())
	c.rng.Shuffle(len(steps), func(i, j int) { steps[i], steps[j] = steps[j], steps[i] })
	c.write(c.atomically(steps...))
}

// pipeline pipelines appends and reads, each as its own transaction.
func (c *client) pipeline() {
	steps := c.mix(c.w.cell())
	requests := []*request{single(steps[0].keys[0].read())}
	for _, s := range steps {
		requests = append(requests, single(s))
	}
	c.send(append(requests, single(steps[0].keys[0].read()))...)
}

// writeAndNotify appends in a transaction that also triggers a notification.
func (c *client) writeAndNotify() {
	steps := c.mix(c.w.cell())
	marker := key{tag: steps[0].keys[0].tag, name: c.w.marker(steps[0].value)}.String()
	switch c.rng.IntN(4) {
	case 0:
		c.write(c.atomically(append(steps, command("PUBLISH", c.w.markerPrefix(), marker))...))
	case 1:
		c.write(multi(append(steps, command("LOCK.ACQUIRE", marker, "owner", lockTTL))...))
	default: // write the marker key, which triggers keyspace events and invalidations
		c.write(c.atomically(append(steps, command("SET", marker, ""))...))
	}
}

const (
	// lockTTL is the TTL of locks, in milliseconds.
	lockTTL = "30000"
	// maxWait is how long a client waits for a lock or an element.
	maxWait = 3 * time.Second
)

// spawnWaiter starts a client on a random node and gives it time to block. The returned channel is closed when
// the client has finished.
func (c *client) spawnWaiter(run func(*client)) <-chan struct{} {
	done := c.w.spawn(pick(c.rng, c.w.o.Nodes), scenarioSlots, run)
	c.w.pause(upTo(c.rng, 3*time.Duration(c.w.latency.Load())))
	return done
}

// handOff is the [serial.Notice.How] of a release that is inferred from the next grant of the lock.
const handOff = "the hand-off of its lock to a waiter"

// handOffLock updates keys under a lock, and releases the lock in the same transaction. A waiter gets the lock and does the same.
func (c *client) handOffLock() {
	w := c.w
	guarded := w.cell().some(c.rng, 3)
	owner := w.newValue()
	lock := key{tag: guarded[0].tag, name: fmt.Sprint("lock:", owner)}
	guarded = guarded[1:]
	grant := c.do("LOCK.ACQUIRE", lock.String(), "first", lockTTL)
	if len(grant.Elems) == 0 {
		return
	}
	var next *request
	done := c.spawnWaiter(func(c *client) { next = c.awaitLock(lock, owner, guarded) })
	update, released := c.updateAndRelease(lock, grant.Elems[0].Int, guarded)
	<-done
	if released && next != nil && next.answered() && next.reply.Elems[0].Int > grant.Elems[0].Int {
		w.notice(update, next.txn.Return, handOff, next.txn.Node)
	}
}

// awaitLock waits for a lock and updates the guarded keys. It returns the acquire request. The grant counts as
// appending owner to the lock's key, which the holder then reads.
func (c *client) awaitLock(lock key, owner int, guarded []key) *request {
	name := strconv.Itoa(owner)
	acquire := blocking(step{
		args:  []string{"LOCK.ACQUIRE", lock.String(), name, lockTTL, "WAIT", fmt.Sprint(maxWait.Milliseconds())},
		keys:  []key{lock},
		value: owner,
	})
	c.send(acquire)
	if !acquire.answered() {
		return acquire
	}
	c.read(c.target(guarded))
	get := single(command("GET", lock.String()))
	c.send(get)
	// If the release failed, the lock may have expired before the read.
	if _, released := c.updateAndRelease(lock, acquire.reply.Elems[0].Int, guarded); released {
		op := serial.Op{Key: lock.String()}
		if get.reply.Str == name {
			op.List = []int{owner}
		}
		c.w.mu.Lock()
		defer c.w.mu.Unlock()
		get.txn.Ops = []serial.Op{op}
	}
	return acquire
}

// updateAndRelease appends to keys and releases a lock, in one transaction. released is true if the lock was still held.
func (c *client) updateAndRelease(lock key, token int64, keys []key) (t *txn, released bool) {
	var steps []step
	for _, k := range keys {
		steps = append(steps, k.append(c.w.newValue()))
	}
	r := multi(append(steps, command("LOCK.RELEASE", lock.String(), fmt.Sprint(token)))...)
	c.write(r)
	return r.txn, r.answered() && r.reply.Elems[len(steps)].Kind == resp.Integer
}

// serveWaiter appends in a transaction that also pushes an element. Another client is blocked on that element
// in BLPOP, or in a BLMOVE that appends it to a list.
func (c *client) serveWaiter() {
	w := c.w
	cell, element := w.cell(), w.newValue()
	steps := c.mix(cell)
	queue := key{tag: steps[0].keys[0].tag, name: fmt.Sprint("queue:", element)}
	timeout := fmt.Sprint(maxWait.Seconds())
	pop := blocking(command("BLPOP", queue.String(), timeout))
	if c.rng.IntN(3) > 0 {
		to := key{cell: cell, tag: cell.everywhere, name: listName}
		if cell.split.Load() {
			to.tag = queue.tag
		}
		pop = blocking(step{
			args:  []string{"BLMOVE", queue.String(), to.String(), "LEFT", "RIGHT", timeout},
			keys:  []key{to},
			value: element,
		})
	}
	push := c.atomically(append(steps, command("RPUSH", queue.String(), strconv.Itoa(element)))...)
	c.begin(push)
	c.spawnWaiter(func(c *client) {
		c.send(pop)
		if pop.answered() {
			c.onNotice(push.txn, pop.txn.Return, "the reply to "+pop.what)
		}
	})
	c.finishWrite(push)
}

const (
	minTTL, maxTTL = 200 * time.Millisecond, 5 * time.Second
	// massExpiry is the number of extra keys that sometimes expire with the polled key: more than one log entry
	// deletes.
	massExpiry = 300
)

// storeMany stores ARGV[1] keys with the tag of KEYS[1], and then that key, all with the same deadline.
const storeMany = `for i = 1, ARGV[1] do redis.call('SET', i .. KEYS[1], '', 'PX', ARGV[3]) end
return redis.call('SET', KEYS[1], ARGV[2], 'PX', ARGV[3])`

// expire stores a key with a TTL and polls it around its deadline. Once any client has seen it gone, it must
// stay gone.
func (c *client) expire() {
	w := c.w
	cell := w.cell()
	ttl := minTTL + upTo(c.rng, maxTTL-minTTL)
	k := key{cell: cell, tag: c.target(cell.some(c.rng, 2)).tag, stored: w.newValue(), expired: w.newValue()}
	k.name = w.expiringPrefix() + strconv.Itoa(k.expired)
	value := strconv.Itoa(k.stored)
	ms := fmt.Sprint(ttl.Milliseconds())
	args := []string{"SET", k.String(), value, "PX", ms}
	if c.rng.IntN(16) == 0 {
		args = []string{"EVAL", storeMany, "1", k.String(), strconv.Itoa(massExpiry), value, ms}
	}
	set := single(step{args: args, keys: []key{k}, value: k.stored})
	c.begin(set)
	// Other checkers test the precision of deadlines. Half the TTL suffices to distinguish an expired key from
	// one that a replica has not received yet.
	expiry := &txn{
		written: []key{k},
		cause:   set.txn,
		Txn: serial.Txn{
			Node:    c.node,
			What:    "expiry",
			Ops:     []serial.Op{{Key: k.String(), Value: k.expired}},
			Outcome: history.Unknown,
			Call:    set.txn.Call + ttl/2,
			Return:  history.Never,
		},
	}
	w.mu.Lock()
	w.txns = append(w.txns, expiry)
	w.writers[k.expired] = expiry
	w.mu.Unlock()
	c.finish(set)
	if !set.answered() {
		return
	}
	span := set.txn.Return - set.txn.Call + minTTL // the key expires ttl after some instant between the SET's call and return
	if w.pause(set.txn.Call + ttl - minTTL/2 - w.now()) {
		for range pollers {
			w.spawn(pick(c.rng, w.o.Nodes), pollSlots, func(c *client) { c.poll(expiry, span) })
		}
	}
}
