package redisproto

import (
	"cmp"
	"strings"

	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// access returns the COMMAND INFO key flags, such as "RO access", of a command's first key and of its other
// keys.
func access(s *command.Spec) (first, others string) {
	first = s.Access
	switch {
	case first != "":
	case s.Has(command.Write):
		first = "RW access update"
	default:
		first = "RO access"
	}
	if s.AccessBy != nil {
		first += " variable_flags"
	}
	return first, cmp.Or(s.OtherAccess, first)
}

// accessOf is like [access], but takes the options of a specific call into account.
func accessOf(s *command.Spec, args [][]byte) (first, others string) {
	first, others = access(s)
	if s.FirstKey == 0 {
		first = others
	}
	if s.AccessBy != nil {
		first = s.AccessBy(args)
	}
	return first, others
}

func flagSet(flags string) resp.Value {
	set := resp.Value{Kind: resp.Set}
	for word := range strings.FieldsSeq(flags) {
		set.Elems = append(set.Elems, resp.Status(word))
	}
	return set
}

// keySpecs returns the key specifications for COMMAND INFO. The first key gets a separate specification if its
// flags differ from those of the other keys.
//
// A key specification tells a client how to find keys in a call, in two steps. begin_search gives the starting point: a
// fixed index, or the argument after a keyword. find_keys gives the keys from there on: a range, or a count that is
// itself an argument ("keynum").
func keySpecs(s *command.Spec) []resp.Value {
	if s.LastChannel != 0 {
		return []resp.Value{keyRange("not_key", 1, min(s.LastChannel, 0), 1)}
	}
	if !s.HasKeys() {
		return nil
	}
	first, others := access(s)
	// In a key specification, the last key counts from the first key, or from the end of the call if negative.
	last := s.LastKey
	if last > 0 {
		last -= s.FirstKey
	}
	var specs []resp.Value
	switch {
	case s.KeywordKeys != nil:
		// As in XREAD, the keys are the first half of the arguments after the keyword. The last key -1 extends the
		// range to the end of the call, and the limit 2 halves it.
		specs = append(specs, keysAfterWord(first, s.Keyword, s.KeywordFrom, -1, 2))
	case s.NumKeys > 0:
		if s.FirstKey > 0 {
			specs = append(specs, keyRange(first, s.FirstKey, 0, 1))
		}
		specs = append(specs, keySpec(others, s.NumKeys, "keynum", resp.Pairs(
			resp.Str("keynumidx"), resp.Int(0),
			resp.Str("firstkey"), resp.Int(1),
			resp.Str("keystep"), resp.Int(1),
		)))
	case others != first && s.MoreKeys == nil:
		specs = append(specs,
			keyRange(first, s.FirstKey, 0, 1),
			// This range starts one argument later, so a positive last shrinks by one. A negative one stays.
			keyRange(others, s.FirstKey+1, last-max(min(last, 1), 0), s.KeyStep))
	default:
		specs = append(specs, keyRange(first, s.FirstKey, last, s.KeyStep))
	}
	for _, option := range s.KeyOptions {
		specs = append(specs, keysAfterWord(others, option, -s.Arity, 0, 0))
	}
	for _, flags := range s.UnknownKeys { // keys without a fixed position, such as those matching a pattern
		specs = append(specs, keysFrom(flags, "unknown", resp.Pairs(), "unknown", resp.Pairs()))
	}
	return specs
}

func keyRange(flags string, begin, last, step int) resp.Value {
	return keySpec(flags, begin, "range", resp.Fields("lastkey", last, "keystep", step, "limit", 0))
}

// keysAfterWord returns the specification of keys that follow a keyword, which is searched from the given position.
func keysAfterWord(flags, word string, from, last, limit int) resp.Value {
	begin := resp.Fields("keyword", word, "startfrom", from)
	return keysFrom(flags, "keyword", begin, "range", resp.Fields("lastkey", last, "keystep", 1, "limit", limit))
}

func keySpec(flags string, begin int, kind string, find resp.Value) resp.Value {
	return keysFrom(flags, "index", resp.Pairs(resp.Str("index"), resp.Int(begin)), kind, find)
}

func keysFrom(flags, beginBy string, begin resp.Value, findBy string, find resp.Value) resp.Value {
	return resp.Pairs(
		resp.Str("flags"), flagSet(flags),
		resp.Str("begin_search"), resp.Pairs(resp.Str("type"), resp.Str(beginBy), resp.Str("spec"), begin),
		resp.Str("find_keys"), resp.Pairs(resp.Str("type"), resp.Str(findBy), resp.Str("spec"), find),
	)
}

// keysOf returns the keys in a command for COMMAND GETKEYS and COMMAND GETKEYSANDFLAGS.
func (t *table) keysOf(args [][]byte) (spec *command.Spec, keys [][]byte, errReply resp.Value) {
	e, ok := t.find(args)
	switch {
	case !ok:
		return nil, nil, resp.Err("ERR Invalid command specified")
	case !e.spec.HasKeys():
		return nil, nil, resp.Err("ERR The command has no key arguments")
	case !e.spec.ClientArityOK(len(args)):
		return nil, nil, resp.Err("ERR Invalid number of arguments specified for command")
	}
	keys, _ = e.spec.Keys(nil, args)
	if len(keys) == 0 && !e.spec.RunsScript() { // a script may have no keys
		return nil, nil, resp.Err("ERR Invalid arguments specified for command")
	}
	return e.spec, keys, resp.Value{}
}

// COMMAND GETKEYS command [arg ...]
func commandGetKeys(c *Client, args [][]byte) resp.Value {
	_, keys, errReply := c.srv.table.keysOf(args[2:])
	if errReply.IsError() {
		return errReply
	}
	list := make([]resp.Value, 0, len(keys))
	for _, key := range keys {
		list = append(list, resp.Str(string(key)))
	}
	return resp.List(list...)
}

// COMMAND GETKEYSANDFLAGS command [arg ...]
func commandGetKeysAndFlags(c *Client, args [][]byte) resp.Value {
	spec, keys, errReply := c.srv.table.keysOf(args[2:])
	if errReply.IsError() {
		return errReply
	}
	first, others := accessOf(spec, args[2:])
	list := make([]resp.Value, 0, len(keys))
	for i, key := range keys {
		flags := others
		if i == 0 {
			flags = first
		}
		list = append(list, resp.List(resp.Str(string(key)), flagSet(flags)))
	}
	return resp.List(list...)
}
