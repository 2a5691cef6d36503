package fsm

import (
	"strings"

	"phonond/fsm/internal/object"
	"phonond/redisproto/command"
)

// endOpenGenerations ends the open generations of a database after a recovery. The keys of a resource that the group
// does not serve may be incomplete: see [txn.invalidateKeys].
func (m *machine) endOpenGenerations(db int) {
	for _, r := range m.ks[db].resources() {
		if m.Serves(r.nodelist()) {
			m.tx.reset(m, db)
			m.tx.endOpenGeneration(r)
			m.tx.commit()
		}
	}
}

// endOpenGeneration ends the open generation of a resource after a recovery.
//
// Workers avoid storing a record twice with a guard: their database remembers the last generation stored, and skips any
// that is not newer. The lost replicas may have ended the generation that is still open here, and a worker may have
// stored it. The guard would then skip all further updates that are merged into it.
//
// So its payload is queued as it is, under the id that the guard may have seen, and later updates get a new id. For the
// same reason, a deferred completion is not folded back, and a queued one takes no more updates.
func (t *txn) endOpenGeneration(r resource) {
	if t.isAggregator(r) {
		t.recoverAggregator(r)
		return
	}
	t.endCoalescing(r)
	t.dropGuardFields(r)
	waiting, isHash := get[object.Hash](&t.view, r.completions())
	if !isHash {
		return
	}
	if deferred, _ := waiting.Get([]byte(deferredField)); waiting.Has([]byte(deferred + ".payload")) {
		t.undefer(r)
		waiting, _ = get[object.Hash](&t.view, r.completions())
	}
	// Without a lock record or a type, the payload is taken to come from programs that use the library phonon. They
	// have no guard, and expect to find it under the resource's key, so it stays there.
	if t.openPayload(r) != nil && (t.find(r.nodelist()).lock() != nil || waiting.Has([]byte(typeField))) {
		t.endGeneration(r)
	} else {
		t.renumber(r)
	}
}

// invalidateKeys revokes the locks and ends the open generations among the selected keys. A recovery does that for the
// keys that its group serves; this makes up for it on keys that were migrating at the time. It visits all keys.
func (t *txn) invalidateKeys(selected func(key []byte) bool) {
	defer func(db int) { t.db = db }(t.db)
	for db := range command.Databases {
		t.db = db
		for _, name := range t.database(db).lockKeys() {
			if key := []byte(name); selected(key) {
				t.revoke(key)
			}
		}
		for _, r := range t.database(db).resources() {
			if selected(r.nodelist()) {
				t.endOpenGeneration(r)
			}
		}
	}
	t.evicted = max(t.now(), 1) // the receipts of lost merges are lost too
}

// revoke invalidates the grants of a lock, and tells their sessions.
func (t *txn) revoke(key []byte) {
	if e := t.find(key); e != nil && e.lock() != nil {
		for h := range e.lock().holders.All {
			t.countLoss(h.Session())
		}
	}
	t.reissueTokens(key)
}

// lockKeys returns the keys that hold a lock or semaphore of any kind.
func (d *database) lockKeys() (keys []string) {
	for key, e := range d.keys.Each {
		if e.plain() != nil || e.lock() != nil && e.IsString() {
			keys = append(keys, key)
		}
	}
	return keys
}

// resources returns the resources that have references or completions.
func (d *database) resources() (list []resource) {
	for key := range d.keys.Each {
		name, ok := ResourceOf(key)
		if !ok {
			continue
		}
		onlyCompletions := strings.HasSuffix(key, completionsSuffix) && !d.keys.Has(resource(name).nodelist())
		if strings.HasSuffix(key, nodelistSuffix) || onlyCompletions {
			list = append(list, resource(name))
		}
	}
	return list
}
