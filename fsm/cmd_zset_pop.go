package fsm

import "phonond/redisproto/resp"

func zpopminCmd(t *txn, args [][]byte) resp.Value { return t.zpop(args, left) }
func zpopmaxCmd(t *txn, args [][]byte) resp.Value { return t.zpop(args, right) }

func (t *txn) zpop(args [][]byte, at end) resp.Value {
	if len(args) > 3 {
		return resp.ErrSyntax
	}
	count, ok := parsePopCount(args)
	if !ok {
		return resp.ErrNotPositive
	}
	z, ok := get[zset](&t.view, args[1])
	if !ok {
		return resp.ErrWrongType
	}
	list := t.popMembers(args[1], z, at, count)
	if len(args) == 2 {
		return resp.List(zflat(list)...)
	}
	return zmembersReply(list, true)
}

// popMembers removes up to count members from an end of a sorted set.
func (t *txn) popMembers(key []byte, z zset, at end, count int64) []zmember {
	n := int(min(count, int64(z.len())))
	within, event := ranks{0, n - 1}, "zpopmin"
	if at == right {
		within, event = ranks{z.len() - n, z.len() - 1}, "zpopmax"
	}
	list := z.members(within, at == right)
	t.removeMembers(key, z, list, event)
	return list
}

func zmpopCmd(t *txn, args [][]byte) resp.Value {
	p, errReply := parseMultiPop(args[1:], "MIN", "MAX")
	if errReply.IsError() {
		return errReply
	}
	key, z, none := firstExisting[zset](&t.view, p.keys)
	if key == nil {
		return none
	}
	var elems []resp.Value
	for _, m := range t.popMembers(key, z, p.at, p.count) {
		elems = append(elems, resp.List(resp.Str(m.name), score(m.score)))
	}
	return resp.List(resp.Str(string(key)), resp.List(elems...))
}
