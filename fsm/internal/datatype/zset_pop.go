package fsm

import (
	"phonond/fsm/internal/object"
	"phonond/redisproto/resp"
)

func zpopminCmd(t *txn, args [][]byte) resp.Value { return t.zpop(args, object.Left) }
func zpopmaxCmd(t *txn, args [][]byte) resp.Value { return t.zpop(args, object.Right) }

// zpop implements ZPOPMIN|ZPOPMAX key [count].
func (t *txn) zpop(args [][]byte, at object.End) resp.Value {
	if len(args) > 3 {
		return resp.ErrSyntax
	}
	count, ok := parsePopCount(args)
	if !ok {
		return resp.ErrNotPositive
	}
	z, ok := get[object.ZSet](&t.view, args[1])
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
func (t *txn) popMembers(key []byte, z object.ZSet, at object.End, count int64) []object.Member {
	n := int(min(count, int64(z.Len())))
	within := object.Ranks{From: 0, To: n - 1}
	event := "zpopmin"
	if at == object.Right {
		within = object.Ranks{From: z.Len() - n, To: z.Len() - 1}
		event = "zpopmax"
	}
	list := z.Members(within, at == object.Right)
	t.removeMembers(key, z, list, event)
	return list
}

// zmpopCmd implements ZMPOP numkeys key [key ...] MIN|MAX [COUNT count].
func zmpopCmd(t *txn, args [][]byte) resp.Value {
	p, errReply := parseMultiPop(args[1:], "MIN", "MAX")
	if errReply.IsError() {
		return errReply
	}
	key, z, none := firstExisting[object.ZSet](&t.view, p.keys)
	if key == nil {
		return none
	}
	var elems []resp.Value
	for _, m := range t.popMembers(key, z, p.at, p.count) {
		elems = append(elems, resp.List(resp.Str(m.Name), score(m.Score)))
	}
	return resp.List(resp.Str(string(key)), resp.List(elems...))
}
