package fsm

import (
	"strings"

	"phonond/fsm/object"
)

// endOpenGenerations ends every open generation of a database after a recovery.
//
// The lost replicas may have ended such a generation, and a worker may have stored it. Updates merged into it from now
// on would then be skipped by the worker's guard. So its payload is queued as it is, under the id that the guard may
// have seen, and later updates get a new id. For the same reason, a deferred completion is no longer folded back.
func (m *machine) endOpenGenerations(db int) {
	var resources []resource
	for key := range m.ks[db].keys.Each {
		name, ok := ResourceOf(key)
		if ok && (strings.HasSuffix(key, nodelistSuffix) || strings.HasSuffix(key, completionsSuffix) && !m.ks[db].keys.Has(resource(name).nodelist())) {
			resources = append(resources, resource(name))
		}
	}
	t := &m.tx
	for _, r := range resources {
		t.reset(m, db)
		waiting, isHash := get[object.Hash](&t.view, r.completions())
		if !isHash || !t.owns(r.nodelist()) {
			continue
		}
		if deferred, _ := waiting.Get([]byte(deferredField)); waiting.Has([]byte(deferred + ".payload")) {
			t.undefer(r)
		}
		// A payload that only phonon's programs have written stays where they expect it: they use no guard.
		if t.openPayload(r) != nil && (t.find(r.nodelist()).lock() != nil || waiting.Has([]byte(typeField))) {
			t.endGeneration(r)
		} else {
			t.renumber(r)
		}
		t.commit()
	}
}
