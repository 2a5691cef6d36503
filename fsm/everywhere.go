package fsm

import (
	"slices"
	"strconv"

	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// Everywhere lists the prefixes of the keys that are read in every region: see package cluster/everywhere. The list is a part of
// the state, so that all replicas begin and end such reads at the same entry. It is immutable: a command replaces it.
type Everywhere []EverywherePrefix

// EverywherePrefix is a prefix of such keys.
type EverywherePrefix struct {
	Prefix string
	// Ended is the index of the entry that has ended these reads, 0 if they go on. Replicas that have not applied the entry may still
	// answer them.
	Ended uint64
}

// SetEverywhere is the name of the command that replaces the list.
const SetEverywhere = "everywhere.set"

var everywhereCommands = group("server",
	write(SetEverywhere, -2, 0, everywhereSetCmd, "settled [prefix ...]", "Says which keys are read in every region. All replicas in use have applied the entry settled.").flags(command.Internal),
)

func everywhereSetCmd(t *Tx, args [][]byte) resp.Value {
	settled, err := strconv.ParseUint(string(args[1]), 10, 64)
	if err != nil {
		return resp.ErrSyntax
	}
	list := Everywhere{}
	for _, prefix := range args[2:] {
		list = append(list, EverywherePrefix{Prefix: string(prefix)})
	}
	for _, old := range t.m.everywhere {
		if slices.ContainsFunc(list, func(p EverywherePrefix) bool { return p.Prefix == old.Prefix }) {
			continue
		}
		if old.Ended == 0 {
			old.Ended = t.m.applyingIndex
		}
		if old.Ended > settled {
			list = append(list, old)
		}
	}
	t.everywhere = list
	return resp.OK
}

// Everywhere returns the prefixes of the keys that are read in every region. The caller holds off Apply.
func (m *Machine) Everywhere() Everywhere { return m.everywhere }

// Expires reports whether a key of a call, or a grant for such a key, has a deadline before a value of the cluster clock. The caller holds
// off Apply.
func (m *Machine) Expires(c command.Call, clock int64) bool {
	v := View{m: m, db: c.DB}
	var buf [8][]byte
	keys, _ := c.Spec.Keys(buf[:0], c.Args)
	return slices.ContainsFunc(keys, func(key []byte) bool {
		e := v.find(key)
		return e != nil && (e.deadline() != 0 && e.deadline() < clock || e.lock() != nil && e.lock().holders.expiries().anyBefore(clock))
	})
}

func (e *encoder) everywhere(list Everywhere) {
	e.uvarint(uint64(len(list)))
	for _, p := range list {
		e.string(p.Prefix)
		e.uvarint(p.Ended)
	}
}

func (d *snapshotReader) everywhere() (list Everywhere) {
	for range d.count() {
		list = append(list, EverywherePrefix{d.string(), d.uvarint()})
		if d.err != nil {
			return nil
		}
	}
	return list
}
