package datatype

import (
	"cmp"
	"math"
	"slices"

	"phonond/fsm/internal/cmdarg"
	"phonond/fsm/internal/cmddef"
	"phonond/fsm/internal/numeric"
	"phonond/fsm/internal/object"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// SetCommands are the commands of sets.
var SetCommands = cmddef.Group("set",
	write("sadd", -3, 1, withTx(saddCmd), "key member [member ...]",
		"Adds members to a set, and returns the number of new members.").
		Flags(command.DenyOOM|command.Fast).Since("1.0.0").Access("RW insert").Complexity("O(M*log(N))"),
	write("srem", -3, 1, removeElementsCmd[object.Set]("srem"), "key member [member ...]",
		"Removes members from a set, and returns the number removed.").
		Flags(command.Fast).Since("1.0.0").Access("RW delete").Complexity("O(M*log(N))"),
	read("smembers", 2, 1, withView(setReply), "key", "Returns all members of a set.").Since("1.0.0").Complexity("O(N)"),
	read("scard", 2, 1, with(scardCmd), "key", "Returns the number of members in a set.").
		Flags(command.Fast).Since("1.0.0").Access("RO").Complexity("O(1)"),
	read("sismember", 3, 1, with(sismemberCmd), "key member", "Reports whether a set has a member.").
		Flags(command.Fast).Since("1.0.0").Access("RO").Complexity("O(log(N))"),
	read("smismember", -3, 1, with(smismemberCmd), "key member [member ...]",
		"Reports which of the given members are in a set.").
		Flags(command.Fast).Since("6.2.0").Complexity("O(M*log(N))"),
	write("spop", -2, 1, spopCmd, "key [count]", "Removes and returns random members of a set.").
		Flags(command.Fast|command.Random).Since("1.0.0").Access("RW access delete").Effect(spopEffect).
		Complexity("O(M*log(N))"),
	// SETPOP is the logged effect of a script's SPOP: it names the members that the leader picked.
	write("setpop", -3, 1, removeElementsCmd[object.Set]("spop"), "key member [member ...]",
		"Removes the members that a script's SPOP has picked.").
		Flags(command.Internal),
	read("srandmember", -2, 1, srandmemberCmd, "key [count]", "Returns random members of a set.").
		Flags(command.Random).Since("1.0.0").Complexity("O(M*log(N))"),
	write("smove", 4, 1, smoveCmd, "source destination member", "Moves a member to another set.").
		LastKey(2, 1).Flags(command.Fast).Since("1.0.0").Access("RW access delete", "RW insert").
		Complexity("O(log(N))"),
	read("sunion", -2, 1, combineCmd(unite), "key [key ...]", "Returns the union of sets.").
		LastKey(-1, 1).Since("1.0.0").Complexity("O(N*log(N))"),
	read("sinter", -2, 1, combineCmd(intersect), "key [key ...]", "Returns the intersection of sets.").
		LastKey(-1, 1).Since("1.0.0").Complexity("O(N*log(N))"),
	read("sdiff", -2, 1, combineCmd(subtract), "key [key ...]",
		"Returns the difference between the first set and the others.").
		LastKey(-1, 1).Since("1.0.0").Complexity("O(N*log(N))"),
	write("sunionstore", -3, 1, combineStoreCmd(unite, "sunionstore"), "destination key [key ...]",
		"Stores the union of sets.").
		LastKey(-1, 1).Flags(command.DenyOOM).Since("1.0.0").Access("OW update", "RO access").
		Complexity("O(N*log(N))"),
	write("sinterstore", -3, 1, combineStoreCmd(intersect, "sinterstore"), "destination key [key ...]",
		"Stores the intersection of sets.").
		LastKey(-1, 1).Flags(command.DenyOOM).Since("1.0.0").Access("RW update", "RO access").Complexity("O(N*log(N))"),
	write("sdiffstore", -3, 1, combineStoreCmd(subtract, "sdiffstore"), "destination key [key ...]",
		"Stores the difference of sets.").
		LastKey(-1, 1).Flags(command.DenyOOM).Since("1.0.0").Access("OW update", "RO access").
		Complexity("O(N*log(N))"),
	read("sintercard", -3, 0, sintercardCmd, "numkeys key [key ...] [LIMIT limit]",
		"Returns the size of the intersection of sets.").
		NumKeys(1).Since("7.0.0").Complexity("O(N*log(N))"),
	read("sscan", -3, 1, sscanCmd, "key cursor [MATCH pattern] [COUNT count]",
		"Iterates over the members of a set with a cursor.").
		Since("2.8.0").Globs(3).Complexity("O(M) a call, O(N) in all"),
)

// saddCmd implements SADD key member [member ...].
func saddCmd(t Tx, s object.Set, args [][]byte) resp.Value {
	s = edit(t, s)
	n := 0
	for i, member := range args[2:] {
		s.PrefetchNames(args[2:], 1, i)
		if !s.Has(member) {
			s.Add(unsafeString(member))
			n++
		}
	}
	if n > 0 {
		t.SetObject(args[1], s, "sadd")
	}
	return resp.Int(n)
}

// setReply implements SMEMBERS key.
func setReply(v View, s object.Set) resp.Value {
	elems := NewElems(v, s.Len())
	if order := memberOrder(s); order != nil {
		for _, n := range s.Listed(order) {
			elems = append(elems, resp.Str(n.Name))
		}
	} else {
		for member := range s.Each {
			elems = append(elems, resp.Str(member))
		}
	}
	return resp.Value{Kind: resp.Set, Elems: elems}
}

// memberOrder returns the order in which members are listed: by value for a set of integers, nil (by
// hash) for other sets.
func memberOrder(s object.Set) func(a, b object.Element[struct{}]) int {
	if !s.Exists() || EncodingOf(s, &DefaultEncodingLimits) != "intset" {
		return nil
	}
	return func(a, b object.Element[struct{}]) int {
		m, _ := numeric.ParseInt(a.Name)
		n, _ := numeric.ParseInt(b.Name)
		return cmp.Compare(m, n)
	}
}

func scardCmd(s object.Set, _ [][]byte) resp.Value { return resp.Int(s.Len()) }

// sismemberCmd implements SISMEMBER key member.
func sismemberCmd(s object.Set, args [][]byte) resp.Value { return resp.Flag(s.Has(args[2])) }

// smismemberCmd implements SMISMEMBER key member [member ...].
func smismemberCmd(s object.Set, args [][]byte) resp.Value {
	elems := make([]resp.Value, len(args)-2)
	for i, member := range args[2:] {
		elems[i] = resp.Flag(s.Has(member))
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

// spopCmd implements SPOP key [count].
func spopCmd(t Tx, args [][]byte) resp.Value {
	if len(args) > 3 {
		return resp.ErrSyntax
	}
	count, ok := parsePopCount(args)
	if !ok {
		return resp.ErrNotPositive
	}
	s, ok := get[object.Set](t, args[1])
	switch {
	case !ok:
		return resp.ErrWrongType
	case s.Len() == 0 && len(args) == 2:
		return resp.Null
	case s.Len() == 0 || count == 0:
		return resp.Value{Kind: resp.Set}
	}
	nodes := sample(t, s.Elements, t.Random(), count)
	s = edit(t, s)
	elems := NewElems(t, len(nodes))
	for _, n := range nodes {
		elems = append(elems, resp.Str(n.Name))
		s.Delete([]byte(n.Name))
	}
	t.SetObject(args[1], s, "spop")
	if len(args) == 2 {
		return elems[0]
	}
	return resp.Value{Kind: resp.Set, Elems: elems}
}

// srandmemberCmd implements SRANDMEMBER key [count].
func srandmemberCmd(v View, args [][]byte) resp.Value {
	options, errReply := parseRandomOptions(args, "")
	if errReply.IsError() {
		return errReply
	}
	s, ok := get[object.Set](v, args[1])
	if !ok {
		return resp.ErrWrongType
	}
	return randomElements(v, s.Elements, options, func(struct{}) resp.Value { return resp.Null })
}

// smoveCmd implements SMOVE source destination member.
func smoveCmd(t Tx, args [][]byte) resp.Value {
	from, ok := get[object.Set](t, args[1])
	if ok && !from.Exists() {
		return resp.Int(0)
	}
	to, ok2 := get[object.Set](t, args[2])
	switch member := args[3]; {
	case !ok || !ok2:
		return resp.ErrWrongType
	case string(args[1]) == string(args[2]):
		return resp.Flag(from.Has(member))
	case !from.Has(member):
		return resp.Int(0)
	default:
		from = edit(t, from)
		from.Delete(member)
		t.SetObject(args[1], from, "srem")
		if !to.Has(member) {
			to = edit(t, to)
			to.Add(unsafeString(member))
			t.SetObject(args[2], to, "sadd")
		}
		return resp.Int(1)
	}
}

// sscanCmd implements SSCAN key cursor [MATCH pattern] [COUNT count].
func sscanCmd(v View, args [][]byte) resp.Value {
	s, ok := get[object.Set](v, args[1])
	if !ok {
		return scanWrongType(args)
	}
	order := memberOrder(s) // nil unless Redis would use the intset encoding
	appendMember := func(elems []resp.Value, member string, _ struct{}) []resp.Value {
		return AppendElem(v, elems, resp.Str(member))
	}
	return scanElements(v, s.Elements, args, order != nil, order, appendMember)
}

// setOp computes a set from several sets. A missing key counts as an empty set.
type setOp func(v View, sets []object.Set) object.Set

// unite charges for every set in full, because the size of their union is not known in advance.
func unite(v View, sets []object.Set) object.Set {
	for _, s := range sets {
		v.Charge(int64(s.Len()) * treeBytes)
	}
	return object.Union(sets, v.Hasher())
}

func intersect(v View, sets []object.Set) object.Set {
	least := leastLen(sets)
	v.Charge(int64(least) * treeBytes)
	v.Compare(least * len(sets))
	return object.Intersect(sets, v.Hasher())
}

func leastLen(sets []object.Set) int {
	return slices.MinFunc(sets, func(a, b object.Set) int { return a.Len() - b.Len() }).Len()
}

func subtract(v View, sets []object.Set) object.Set {
	v.Charge(int64(sets[0].Len()) * treeBytes)
	v.Compare(sets[0].Len() * len(sets))
	return object.Subtract(sets, v.Hasher())
}

// combineCmd returns the handler of SUNION|SINTER|SDIFF key [key ...].
func combineCmd(op setOp) readFunc {
	return func(v View, args [][]byte) resp.Value {
		sets, ok := getSets(v, args[1:])
		if !ok {
			return resp.ErrWrongType
		}
		return setReply(v, op(v, sets))
	}
}

// combineStoreCmd returns the handler of SUNIONSTORE|SINTERSTORE|SDIFFSTORE destination key [key ...].
func combineStoreCmd(op setOp, event string) writeFunc {
	return func(t Tx, args [][]byte) resp.Value {
		sets, ok := getSets(t, args[2:])
		if !ok {
			return resp.ErrWrongType
		}
		result := op(t, sets)
		t.ReplaceObject(args[1], result, event)
		return resp.Int(result.Len())
	}
}

// getSets returns the sets under the keys. ok is false if a key holds another type.
func getSets(v View, keys [][]byte) (sets []object.Set, ok bool) {
	sets = make([]object.Set, len(keys))
	for i, key := range keys {
		sets[i], ok = get[object.Set](v, key)
		if !ok {
			return nil, false
		}
	}
	return sets, true
}

// sintercardCmd implements SINTERCARD numkeys key [key ...] [LIMIT limit].
func sintercardCmd(v View, args [][]byte) resp.Value {
	keys, rest, errReply := parseNumKeys(args[1:])
	if errReply.IsError() {
		return errReply
	}
	limit, errReply := parseLimitOption(rest)
	if errReply.IsError() {
		return errReply
	}
	sets, ok := getSets(v, keys)
	if !ok {
		return resp.ErrWrongType
	}
	each := compareMembers(v, leastLen(sets), len(sets), limit)
	if !slices.ContainsFunc(sets, object.Set.Large) { // merging packs is faster than a lookup per member
		return resp.Int64(min(int64(object.Intersect(sets, v.Hasher()).Len()), cmp.Or(limit, math.MaxInt64)))
	}
	n := int64(0)
	object.EachOfSmallest(sets, func(common bool) bool {
		v.Compare(each)
		if common {
			n++
		}
		return !common || n != limit
	})
	return resp.Int64(n)
}

// parseNumKeys parses the number of keys and the keys of SINTERCARD and similar commands.
func parseNumKeys(args [][]byte) (keys, rest [][]byte, errReply resp.Value) {
	n, ok := numeric.ParseInt(args[0])
	switch {
	case !ok || n <= 0:
		return nil, nil, errAtLeast("numkeys")
	case n > int64(len(args)-1):
		return nil, nil, resp.Err("ERR Number of keys can't be greater than number of args")
	}
	return args[1 : 1+n], args[1+n:], resp.Value{}
}

// parseLimitOption parses the option LIMIT of SINTERCARD and ZINTERCARD. It returns 0 for no limit.
func parseLimitOption(args [][]byte) (limit int64, errReply resp.Value) {
	for i := 0; i < len(args); i += 2 {
		if i+1 == len(args) || !cmdarg.Is(args[i], "LIMIT") {
			return 0, resp.ErrSyntax
		}
		var ok bool
		limit, ok = cmdarg.ParseCount(args[i+1])
		if !ok {
			return 0, resp.Err("ERR LIMIT can't be negative")
		}
	}
	return limit, resp.Value{}
}
