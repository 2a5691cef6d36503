package fsm

import (
	"cmp"

	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

var setCommands = group("set",
	write("sadd", -3, 1, withTx(saddCmd), "key member [member ...]", "Adds members to a set, and returns the number of new members.").
		flags(command.DenyOOM|command.Fast).since("1.0.0").access("RW insert").complexity("O(M*log(N))"),
	write("srem", -3, 1, removeElementsCmd[set]("srem"), "key member [member ...]", "Removes members from a set, and returns the number removed.").
		flags(command.Fast).since("1.0.0").access("RW delete").complexity("O(M*log(N))"),
	read("smembers", 2, 1, with(smembersCmd), "key", "Returns all members of a set.").since("1.0.0").complexity("O(N)"),
	read("scard", 2, 1, with(scardCmd), "key", "Returns the number of members in a set.").
		flags(command.Fast).since("1.0.0").access("RO").complexity("O(1)"),
	read("sismember", 3, 1, with(sismemberCmd), "key member", "Reports whether a set has a member.").
		flags(command.Fast).since("1.0.0").access("RO").complexity("O(log(N))"),
	read("smismember", -3, 1, with(smismemberCmd), "key member [member ...]", "Reports which of the given members are in a set.").
		flags(command.Fast).since("6.2.0").complexity("O(M*log(N))"),
	write("spop", -2, 1, spopCmd, "key [count]", "Removes and returns random members of a set.").
		flags(command.Fast|command.Random).since("1.0.0").access("RW access delete").effect(spopEffect).complexity("O(M*log(N))"),
	// SETPOP is the logged effect of a script's SPOP: it names the members that the leader picked.
	write("setpop", -3, 1, removeElementsCmd[set]("spop"), "key member [member ...]", "Removes the members that a script's SPOP has picked.").
		flags(command.Internal),
	read("srandmember", -2, 1, srandmemberCmd, "key [count]", "Returns random members of a set.").
		flags(command.Random).since("1.0.0").complexity("O(M*log(N))"),
	write("smove", 4, 1, smoveCmd, "source destination member", "Moves a member to another set.").
		lastKey(2, 1).flags(command.Fast).since("1.0.0").access("RW access delete", "RW insert").complexity("O(log(N))"),
	read("sunion", -2, 1, sunionCmd, "key [key ...]", "Returns the union of sets.").
		lastKey(-1, 1).since("1.0.0").complexity("O(N*log(N))"),
	read("sinter", -2, 1, sinterCmd, "key [key ...]", "Returns the intersection of sets.").
		lastKey(-1, 1).since("1.0.0").complexity("O(N*log(N))"),
	read("sdiff", -2, 1, sdiffCmd, "key [key ...]", "Returns the difference between the first set and the others.").
		lastKey(-1, 1).since("1.0.0").complexity("O(N*log(N))"),
	write("sunionstore", -3, 1, sunionstoreCmd, "destination key [key ...]", "Stores the union of sets.").
		lastKey(-1, 1).flags(command.DenyOOM).since("1.0.0").access("OW update", "RO access").complexity("O(N*log(N))"),
	write("sinterstore", -3, 1, sinterstoreCmd, "destination key [key ...]", "Stores the intersection of sets.").
		lastKey(-1, 1).flags(command.DenyOOM).since("1.0.0").access("RW update", "RO access").complexity("O(N*log(N))"),
	write("sdiffstore", -3, 1, sdiffstoreCmd, "destination key [key ...]", "Stores the difference of sets.").
		lastKey(-1, 1).flags(command.DenyOOM).since("1.0.0").access("OW update", "RO access").complexity("O(N*log(N))"),
	read("sintercard", -3, 0, sintercardCmd, "numkeys key [key ...] [LIMIT limit]", "Returns the size of the intersection of sets.").
		numKeys(1).since("7.0.0").complexity("O(N*log(N))"),
	read("sscan", -3, 1, sscanCmd, "key cursor [MATCH pattern] [COUNT count]", "Iterates over the members of a set with a cursor.").since("2.8.0").complexity("O(M) a call, O(N) in all"),
)

// set is the Redis set type.
type set struct{ elements[struct{}] }

func (set) kind() kind { return kindSet }

func newSet(h hasher) set { return set{newElements[struct{}](h)} }

// edit returns a writable copy of the set: see [collection].
func (s set) edit(t *txn) set {
	return editing(t, set{s.elements.edit(t.hasher(), t.canEditInPlace(s))})
}

func (s set) add(member string) bool { return s.set(member, struct{}{}) }

// each calls f for every member in order until f returns false.
func (s set) each(f func(member string) bool) {
	s.elements.each(func(member string, _ struct{}) bool { return f(member) })
}

func saddCmd(t *txn, s set, args [][]byte) resp.Value {
	s = s.edit(t)
	n := 0
	for _, member := range args[2:] {
		if !s.has(member) {
			s.add(string(member))
			n++
		}
	}
	if n > 0 {
		t.setObject(args[1], s, "sadd")
	}
	return resp.Int(n)
}

func smembersCmd(s set, _ [][]byte) resp.Value { return s.reply() }

func (s set) reply() resp.Value {
	elems := make([]resp.Value, 0, s.len())
	if order := s.order(); order != nil {
		for _, n := range s.listed(order) {
			elems = append(elems, resp.Str(n.name))
		}
	} else {
		for member := range s.each {
			elems = append(elems, resp.Str(member))
		}
	}
	return resp.Value{Kind: resp.Set, Elems: elems}
}

// order returns the order in which members are listed: by value for a set of integers, nil (by
// hash) for other sets.
func (s set) order() func(a, b element[struct{}]) int {
	if !s.exists() || s.encoding(&DefaultEncodingLimits) != "intset" {
		return nil
	}
	return func(a, b element[struct{}]) int {
		m, _ := parseInt(a.name)
		n, _ := parseInt(b.name)
		return cmp.Compare(m, n)
	}
}

func scardCmd(s set, _ [][]byte) resp.Value { return resp.Int(s.len()) }

func sismemberCmd(s set, args [][]byte) resp.Value { return resp.Flag(s.has(args[2])) }

func smismemberCmd(s set, args [][]byte) resp.Value {
	elems := make([]resp.Value, len(args)-2)
	for i, member := range args[2:] {
		elems[i] = resp.Flag(s.has(member))
	}
	return resp.List(elems...)
}

// spopEffect rewrites SPOP as a SETPOP of the popped members, because replaying SPOP would pick different ones.
func spopEffect(args [][]byte, reply resp.Value) [][]byte {
	members := reply.Elems
	if reply.Kind == resp.Bulk {
		members = []resp.Value{reply}
	}
	if len(members) == 0 {
		return nil
	}
	effect := [][]byte{[]byte("SETPOP"), args[1]}
	for _, m := range members {
		effect = append(effect, []byte(m.Str))
	}
	return effect
}

func spopCmd(t *txn, args [][]byte) resp.Value {
	if len(args) > 3 {
		return resp.ErrSyntax
	}
	count, ok := parsePopCount(args)
	if !ok {
		return resp.ErrNotPositive
	}
	s, ok := get[set](&t.view, args[1])
	switch {
	case !ok:
		return resp.ErrWrongType
	case s.len() == 0 && len(args) == 2:
		return resp.Null
	case s.len() == 0 || count == 0:
		return resp.Value{Kind: resp.Set}
	}
	nodes := s.sample(t.random(), int(min(count, int64(s.len()))))
	s = s.edit(t)
	elems := make([]resp.Value, len(nodes))
	for i, n := range nodes {
		elems[i] = resp.Str(n.name)
		s.delete([]byte(n.name))
	}
	t.setObject(args[1], s, "spop")
	if len(args) == 2 {
		return elems[0]
	}
	return resp.Value{Kind: resp.Set, Elems: elems}
}

func srandmemberCmd(v *view, args [][]byte) resp.Value {
	options, errReply := parseRandomOptions(args, "")
	if errReply.IsError() {
		return errReply
	}
	s, ok := get[set](v, args[1])
	if !ok {
		return resp.ErrWrongType
	}
	return randomElements(v, s.elements, options, func(struct{}) resp.Value { return resp.Null })
}

func smoveCmd(t *txn, args [][]byte) resp.Value {
	from, ok := get[set](&t.view, args[1])
	if ok && !from.exists() {
		return resp.Int(0)
	}
	to, ok2 := get[set](&t.view, args[2])
	switch member := args[3]; {
	case !ok || !ok2:
		return resp.ErrWrongType
	case string(args[1]) == string(args[2]):
		return resp.Flag(from.has(member))
	case !from.has(member):
		return resp.Int(0)
	default:
		from = from.edit(t)
		from.delete(member)
		t.setObject(args[1], from, "srem")
		if !to.has(member) {
			to = to.edit(t)
			to.add(string(member))
			t.setObject(args[2], to, "sadd")
		}
		return resp.Int(1)
	}
}

func sscanCmd(v *view, args [][]byte) resp.Value {
	s, ok := get[set](v, args[1])
	if !ok {
		return scanWrongType(args)
	}
	order := s.order() // nil unless Redis would use the intset encoding
	return scanElements(v, s.elements, args, order != nil, order, func(elems []resp.Value, member string, _ struct{}) []resp.Value {
		return append(elems, resp.Str(member))
	})
}

func (s set) encoding(p *EncodingLimits) string {
	if int64(s.len()) > p.SetEntries {
		return "hashtable"
	}
	for member := range s.each {
		if _, ok := parseInt(member); !ok {
			return "hashtable"
		}
	}
	return "intset"
}

func (s set) encode(e *encoder) {
	s.each(func(member string) bool {
		e.string(member)
		return e.err == nil
	})
}

func decodeSet(d *snapshotReader, n uint64, h hasher) object {
	s := newSet(h)
	for range n {
		member := d.string()
		d.ordered(s.load(member, struct{}{}), "member")
		if d.err != nil {
			return nil
		}
	}
	return s
}
