package fsm

import (
	"cmp"
	"slices"
	"strings"

	"phonond/redisproto/resp"
)

// refListCmd implements REF.LIST. It scans all keys, because phonon's Python clients keep node lists in plain
// hashes, which are not indexed.
func refListCmd(v *View, args [][]byte) resp.Value {
	count, fault := countOption(args[1:])
	if fault.IsError() {
		return fault
	}
	type held struct {
		name  string
		count int
	}
	var all []held
	v.m.ks[v.db].keys.each(func(key string, e record) bool {
		if strings.HasPrefix(key, phononPrefix) && strings.HasSuffix(key, nodelistSuffix) && !e.isString() && !v.m.expired(&e) && v.shows(key) {
			all = append(all, held{string(resourceOf(key, nodelistSuffix)), e.obj().len()})
		}
		return true
	})
	slices.SortFunc(all, func(a, b held) int { return cmp.Or(cmp.Compare(b.count, a.count), strings.Compare(a.name, b.name)) })
	all = all[:min(int64(len(all)), count)]
	list := make([]resp.Value, len(all))
	for i, h := range all {
		list[i] = resp.Fields("resource", h.name, "references", h.count)
	}
	return resp.List(list...)
}
