package witness

import (
	"bytes"
	"fmt"
	"maps"
	"slices"
	"time"

	"phonond/cluster/internal/route"
	"phonond/fsm"
	"phonond/fsm/changefeed"
	"phonond/fsm/oplog"
	"phonond/redisproto/command"
)

// handoff is the migration of the keys with a tag.
type handoff struct{ tag, plan string }

// owns reports whether a state serves the keys with a tag. Before its first migration, a group would serve any key.
func (w *Witness) owns(s *state, tag string) bool {
	return s.Serves([]byte(tag)) && (s.Migration().Number > 0 || w.Owners[tag] == s.shadow.name)
}

// checkHandoffs checks that a target opens exactly what its source has closed. e has led to s.
func (r *Replica) checkHandoffs(s *state, e *oplog.Entry) {
	if s.Migration().Number == 0 {
		return
	}
	for tag := range r.Owners {
		id := handoff{tag: tag, plan: s.Migration().Text}
		source := r.closed[id]
		switch had, has := r.owns(s.parent, tag), r.owns(s, tag); {
		case had && !has && (source == nil || source.shadow != s.shadow || source.generation <= s.generation):
			r.closed[id] = s
		case has && !had && source != nil && s.Receives([]byte(tag)) && !mayWriteTag(e, tag):
			r.compareHandoff(tag, source, s)
		}
	}
}

// mayWriteTag reports whether an entry may hold a client's write to keys with a tag.
func mayWriteTag(e *oplog.Entry, tag string) bool {
	return slices.ContainsFunc(e.Requests, func(q oplog.Request) bool {
		return q.Kind == oplog.Chunk || slices.ContainsFunc(q.Calls, func(c command.Call) bool {
			spec := table.Lookup(c.Args)
			keys, _ := spec.Keys(nil, c.Args)
			return spec.Has(command.Write|command.EveryKey) || slices.ContainsFunc(keys, func(key []byte) bool {
				return hasTag(string(key), tag)
			})
		})
	})
}

func hasTag(key, tag string) bool { return bytes.Equal(route.Tag([]byte(key)), []byte(tag)) }

func (w *Witness) compareHandoff(tag string, source, target *state) {
	w.counts["handoffs"]++
	closed := keysWithTag(source, tag)
	opened := keysWithTag(target, tag)
	all := maps.Clone(opened)
	maps.Copy(all, closed)
	for k, image := range all {
		was, is := closed[k], opened[k]
		switch {
		case image.Held(), inResource(closed, k): // a session may end, and a recovery revoke a grant
		case is == nil && was.ExpireAt() != 0:
		case was == nil || is == nil || !slices.Equal(elements(was), elements(is)):
			w.Report("wrong handoff: key %q of database %d is %.200q at %v, but was closed as %.200q at %v",
				k.Key, k.DB, elements(is), target, elements(was), source)
		}
	}
}

// keysWithTag returns the keys that a state stores, whether or not it serves them.
func keysWithTag(s *state, tag string) map[fsm.KeyName]changefeed.Image {
	found := map[fsm.KeyName]changefeed.Image{}
	for db := range command.Databases {
		for cursor, more := uint64(0), true; more; more = cursor != 0 {
			cursor = s.Images(db, cursor, 1000, func(key string, i changefeed.Image) {
				if hasTag(key, tag) {
					found[fsm.KeyName{DB: db, Key: key}] = i
				}
			})
		}
	}
	return found
}

// inResource reports whether a key belongs to a resource that has references or completions among keys.
func inResource(keys map[fsm.KeyName]changefeed.Image, k fsm.KeyName) bool {
	name, auxiliary := fsm.ResourceOf(k.Key)
	if !auxiliary {
		name, auxiliary = fsm.AggregatorOf(k.Key)
	}
	if !auxiliary {
		name = k.Key
	}
	has := func(suffix string) bool { return keys[fsm.KeyName{DB: k.DB, Key: "phonon_" + name + suffix}] != nil }
	return has(".nodelist") || has(".completions")
}

// elements describes a value, in an order that is the same in all groups. It returns nil for a missing key.
func elements(i changefeed.Image) (list []string) {
	if i == nil {
		return nil
	}
	for name, value := range i.Elements() {
		list = append(list, name+" "+value)
	}
	if i.Type() == "hash" || i.Type() == "set" {
		slices.Sort(list)
	}
	return append(list, i.Type())
}

// everMigrated reports whether any group has begun a migration.
func (w *Witness) everMigrated() bool {
	return slices.ContainsFunc(w.readable(&op{lost: true}, 0), func(s *state) bool { return s.Migration().Number > 0 })
}

// atRest reports whether each key has been in exactly one group for as long as o can have run.
func (w *Witness) atRest(o *op) bool {
	states := w.readable(&op{lost: o.lost}, o.sent-w.Staleness)
	ownership := map[*shadow]string{}
	for _, s := range states {
		at := s.Migration()
		known, ok := ownership[s.shadow]
		ownershipDiffers := ok && known != s.Ownership()
		if ownershipDiffers || at.Number != states[0].Migration().Number || at.Closed != at.Cleared {
			return false
		}
		ownership[s.shadow] = s.Ownership()
	}
	for tag := range w.Owners {
		if !slices.ContainsFunc(states, func(s *state) bool { return w.owns(s, tag) }) {
			return false
		}
	}
	return true
}

// checkAllGroups checks the reply of a command for all groups in a cluster whose keys have migrated.
func (w *Witness) checkAllGroups(o *op) (how string) {
	spec := o.calls[0].Spec
	switch {
	case o.reply.IsError() || !spec.Has(command.EveryKey):
		return "unchecked"
	case spec.Has(command.Write):
		w.checkReachedAllKeys(o)
	case spec.Name == "keys" && o.migrating: // it reads each group twice, even if no key is in transit
		w.checkListing(o)
	case w.atRest(o):
		if !w.joins(o, nil) {
			w.Report("not linearizable: %v got %s, which the groups' keys do not add up to", o, show(o.reply))
		}
	case spec.Name == "keys":
		w.checkListing(o)
	default: // DBSIZE counts a key in transit more than once
		return "unchecked"
	}
	return "split"
}

// checkReachedAllKeys checks that a flush or SWAPDB was applied to the keys of each tag, wherever they were.
func (w *Witness) checkReachedAllKeys(o *op) {
	for tag := range w.Owners {
		if !slices.ContainsFunc(o.parts, func(p *op) bool { return w.reached(p, tag) }) {
			w.Report("partly applied: %v got %s, but no group applied it while it served {%s}", o, show(o.reply), tag)
		}
	}
}

// reached reports whether a group executed its part of an operation while it served a tag. Beside a script, a part that
// changes nothing runs only on the fork.
func (w *Witness) reached(part *op, tag string) bool {
	logged := func(x execution) bool { return w.owns(x.parent, tag) || w.owns(x.state, tag) }
	unchanged := func(s *state) bool { return w.owns(s, tag) && slices.ContainsFunc(w.unlogged(part, s), part.got) }
	return slices.ContainsFunc(part.executions, logged) || part.early && slices.ContainsFunc(w.readable(part, part.sent), unchanged)
}

// checkListing checks that KEYS lists no key twice, and each that matched throughout.
func (w *Witness) checkListing(o *op) {
	listed := map[string]bool{}
	for _, v := range o.reply.Elems {
		if listed[v.Str] {
			w.Report("not linearizable: %v lists %q twice", o, v.Str)
		}
		listed[v.Str] = true
	}
	for tag := range w.Owners {
		states := w.readable(&op{calls: fsm.Call("GET", fmt.Sprintf("{%s}", tag)), lost: o.lost}, o.sent-w.Staleness)
		if len(states) == 0 {
			continue
		}
		for _, key := range states[0].Read(o.calls[0]).Elems {
			stays := !slices.ContainsFunc(states, func(s *state) bool {
				image, ok := s.Image(o.client.DB, key.Str)
				return !ok || image.ExpireAt() != 0 || image.Held()
			})
			if stays && hasTag(key.Str, tag) && !listed[key.Str] {
				w.Report("not linearizable: %v lacks %q, which has existed throughout", o, key.Str)
			}
		}
	}
}

// changedGroups reports whether a group has begun or ceased to serve a key since the given time.
func (w *Witness) changedGroups(key string, since time.Duration) bool {
	tag := string(route.Tag([]byte(key)))
	serves := map[*shadow]bool{}
	for _, s := range w.readable(&op{lost: true}, since) {
		if served, ok := serves[s.shadow]; ok && served != w.owns(s, tag) {
			return true
		}
		serves[s.shadow] = w.owns(s, tag)
	}
	return false
}

// servesPatterns reports whether the group of x has served the keys that o finds by the patterns of SORT, as it must
// those that o names. Only a pattern with a client's hash tag can match a key.
func (w *Witness) servesPatterns(o *op, x execution) bool {
	for _, c := range o.calls {
		for _, pattern := range fsm.SortPatterns(c.Args) {
			if tag := route.Tag(pattern); w.Owners[string(tag)] != "" && !x.before.Serves(tag) {
				return w.HoldsUpgrade
			}
		}
	}
	return true
}
