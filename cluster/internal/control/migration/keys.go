package migration

import (
	"sync"

	"phonond/fsm"
)

const (
	keyBytes = 64 // per-key overhead added to the size of its value
	// maxScannedKeys is how many key names a leader keeps in memory. With more keys, it scans the state
	// repeatedly.
	maxScannedKeys = 500_000
)

// outgoingKeys indexes the keys that leave a group by slot. A scan finds them, and the group reports later changes.
type outgoingKeys struct {
	group string
	plan  fsm.MigrationPlan

	// Only the goroutine that starts chunks uses these fields.
	bySlot  map[int][]outgoingKey
	scanned int   // the first slot that the scan has not covered
	bytes   int64 // the size of all keys that no chunk has taken, including those beyond scanned

	mu       sync.Mutex
	changed  map[int]map[fsm.KeyName]string // keys changed since the last scan, by slot, with their destination groups
	replaced bool                           // set if changed is incomplete, because of a snapshot
}

type outgoingKey struct {
	fsm.KeyName
	to   string
	slot int
	size int64
}

func newOutgoingKeys(group string, plan fsm.MigrationPlan) *outgoingKeys {
	return &outgoingKeys{group: group, plan: plan, changed: map[int]map[fsm.KeyName]string{}}
}

// onChange is called for each key that changes in the source group.
func (o *outgoingKeys) onChange(db int, key string) {
	from, to, slot := o.plan.Of([]byte(key))
	if from != o.group || to == from {
		return
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.changed[slot] == nil {
		o.changed[slot] = map[fsm.KeyName]string{}
	}
	o.changed[slot][fsm.KeyName{DB: db, Key: key}] = to
}

// onReplace is called when any key may have changed: this node has lost leadership and installs a snapshot.
func (o *outgoingKeys) onReplace() {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.replaced = true
}

// scan collects the names of the keys that leave the group, from the given slot on, up to about maxScannedKeys.
func (o *outgoingKeys) scan(from int, snapshot func() fsm.Backup) {
	// Reset before the snapshot, so that every change is in it or recorded afterwards.
	o.mu.Lock()
	o.changed = map[int]map[fsm.KeyName]string{}
	o.replaced = false
	o.mu.Unlock()

	o.bySlot = map[int][]outgoingKey{}
	o.scanned = fsm.AllSlots
	o.bytes = 0
	total := 0
	snapshot().EachOutgoing(func(k fsm.KeyName, to string, slot int, size int64) bool {
		if slot < from {
			return true
		}
		o.bytes += size + keyBytes
		if slot >= o.scanned {
			return true
		}
		o.bySlot[slot] = append(o.bySlot[slot], outgoingKey{KeyName: k, to: to, slot: slot, size: size + keyBytes})
		total++
		// Keys do not arrive in slot order. If there are too many, leave the highest slots to a later scan, but keep at
		// least one slot so that the migration advances.
		for total > maxScannedKeys && o.scanned > from+1 {
			o.scanned--
			total -= len(o.bySlot[o.scanned])
			delete(o.bySlot, o.scanned)
		}
		return true
	})
}

// take removes and returns the scanned keys of the slots [from, end). It takes whole slots until it has size bytes, or
// reaches the slot limit or the end of the scan.
func (o *outgoingKeys) take(from, limit int, size int64) (keys []outgoingKey, end int) {
	for end = from; end < min(limit, o.scanned); end++ {
		if size <= 0 && o.bySlot[end] != nil { // a full chunk still takes empty slots
			break
		}
		for _, k := range o.bySlot[end] {
			keys = append(keys, k)
			size -= k.size
			o.bytes -= k.size
		}
		delete(o.bySlot, end)
	}
	return keys, end
}

// complete adds the keys that were created in the slots [from, end) to those that were taken from them, and groups all
// by destination. The slots must be closed in the local replica. ok is false if keys may be missing.
func (o *outgoingKeys) complete(taken []outgoingKey, from, end int) (keys map[string][]fsm.KeyName, ok bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	keys = map[string][]fsm.KeyName{}
	for _, k := range taken {
		delete(o.changed[k.slot], k.KeyName)
		keys[k.to] = append(keys[k.to], k.KeyName)
	}
	for slot := from; slot < end; slot++ {
		for k, to := range o.changed[slot] {
			keys[to] = append(keys[to], k)
		}
		delete(o.changed, slot)
	}
	return keys, !o.replaced
}
