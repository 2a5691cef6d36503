package datatype

import (
	"slices"

	"phonond/fsm/internal/cmdarg"
	"phonond/fsm/internal/cmddef"
	"phonond/fsm/internal/hyperloglog"
	"phonond/fsm/internal/object"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// HyperLogLogCommands are the commands that count distinct elements in a sketch, which is stored as a string.
var HyperLogLogCommands = cmddef.Group("hyperloglog",
	write("pfadd", -2, 1, pfaddCmd, "key [element [element ...]]",
		"Adds elements to a HyperLogLog, and returns 1 if it changed.").
		Flags(command.DenyOOM|command.Fast).Since("2.8.9").NoOp(pfaddNoOp).Access("RW insert").Complexity("O(M)"),
	read("pfcount", -2, 1, pfcountCmd, "key [key ...]",
		"Estimates the number of distinct elements in the union of HyperLogLogs.").
		LastKey(-1, 1).Since("2.8.9").Access("RW access").Complexity("O(M)"),
	write("pfmerge", -2, 1, pfmergeCmd, "destkey [sourcekey [sourcekey ...]]",
		"Merges HyperLogLogs into a destination key.").
		LastKey(-1, 1).Flags(command.DenyOOM).Since("2.8.9").Access("RW access insert", "RO access").
		Complexity("O(M)"),
	write("pfdebug", 3, 2, pfdebugCmd, "GETREG|DECODE|ENCODING|TODENSE key",
		"Inspects the encoding of a HyperLogLog, or converts it to dense.").
		Flags(command.DenyOOM|command.Admin).Since("2.8.9").Precheck(pfdebugNoOp).Access("RW access").
		Complexity("O(1)"),
	read("pfselftest", 1, 0, pfselftestCmd, "", "Runs the HyperLogLog accuracy self-test.").
		Flags(command.Admin|command.HideAccess).Audit(command.AuditNever).Since("2.8.9").Complexity("O(1)"),
)

var (
	errNoSketch      = resp.Err("WRONGTYPE Key is not a valid HyperLogLog string value.")
	errCorruptSketch = resp.Err("INVALIDOBJ Corrupted HLL object detected")
)

// getSketch returns the HyperLogLog under a key, or nil if the key does not exist. The result aliases the
// stored string: see [hyperloglog.View].
func getSketch(v View, key []byte) (s hyperloglog.Sketch, errReply resp.Value) {
	text, found, ok := getString(v, key)
	switch {
	case !ok:
		return nil, resp.ErrWrongType
	case !found:
		return nil, errReply
	}
	s, err := hyperloglog.View(text)
	if err != nil {
		return nil, errNoSketch
	}
	return s, errReply
}

// pfaddCmd implements PFADD key [element [element ...]].
func pfaddCmd(t Tx, args [][]byte) resp.Value {
	s, errReply := getSketch(t, args[1])
	if errReply.IsError() {
		return errReply
	}
	changed := s == nil
	s = editSketch(t, s)
	for _, element := range args[2:] {
		larger, err := s.Add(element)
		if err != nil {
			return errCorruptSketch
		}
		changed = changed || larger
	}
	if changed {
		replaceString(t, args[1], s.Text(), "pfadd")
	}
	return resp.Flag(changed)
}

// editSketch returns a writable copy of s, or a new HyperLogLog if s is nil.
func editSketch(v View, s hyperloglog.Sketch) hyperloglog.Sketch {
	if s == nil {
		return hyperloglog.New()
	}
	v.Charge(int64(len(s)))
	return slices.Clone(s)
}

// pfaddNoOp replies to a PFADD of elements that change no register, which is the usual case for elements
// that were added before.
func pfaddNoOp(v View, args [][]byte) (reply resp.Value, ok bool) {
	s, errReply := getSketch(v, args[1])
	switch {
	case errReply.IsError():
		return errReply, true
	case s == nil:
		return reply, false
	}
	for _, element := range args[2:] {
		switch has, err := s.Has(element); {
		case err != nil:
			return errCorruptSketch, true
		case !has:
			return reply, false
		}
	}
	return resp.Int(0), true
}

// pfcountCmd implements PFCOUNT. Unlike Redis, it does not cache the estimate in the value, because reads must
// not modify the state.
//
// Usage:
//
//	PFCOUNT key [key ...]
func pfcountCmd(v View, args [][]byte) resp.Value {
	if len(args) > 2 {
		values, _, errReply := unionSketches(v, args[1:])
		if errReply.IsError() {
			return errReply
		}
		return resp.Int64(values.Count())
	}
	s, errReply := getSketch(v, args[1])
	switch {
	case errReply.IsError():
		return errReply
	case s == nil:
		return resp.Int(0)
	}
	n, err := s.Count()
	if err != nil {
		return errCorruptSketch
	}
	return resp.Int64(n)
}

// unionSketches returns the union of the HyperLogLogs under some keys, and whether any of them has the dense encoding.
// Keys that do not exist add nothing.
func unionSketches(v View, keys [][]byte) (values hyperloglog.Values, dense bool, errReply resp.Value) {
	for _, key := range keys {
		s, errReply := getSketch(v, key)
		v.Compare(len(s) / bytesPerLookup)
		switch {
		case errReply.IsError():
			return values, false, errReply
		case s == nil:
			continue
		case values.Include(s) != nil:
			return values, false, errCorruptSketch
		}
		dense = dense || s.Dense()
	}
	return values, dense, errReply
}

// pfmergeCmd implements PFMERGE destkey [sourcekey [sourcekey ...]].
func pfmergeCmd(t Tx, args [][]byte) resp.Value {
	values, dense, errReply := unionSketches(t, args[1:])
	if errReply.IsError() {
		return errReply
	}
	s, _ := getSketch(t, args[1])
	s = editSketch(t, s)
	if dense && s.ToDense() != nil || s.Merge(&values) != nil {
		return errCorruptSketch
	}
	replaceString(t, args[1], s.Text(), "pfadd")
	return resp.OK
}

// pfdebugCmd handles the PFDEBUG calls that convert a HyperLogLog to the dense encoding. pfdebugNoOp handles
// all others.
//
// Usage:
//
//	PFDEBUG GETREG|DECODE|ENCODING|TODENSE key
func pfdebugCmd(t Tx, args [][]byte) resp.Value {
	s, _ := getSketch(t, args[2])
	if s.ToDense() != nil {
		return errCorruptSketch
	}
	t.Update(args[2], object.Text(s.Text()))
	if cmdarg.Is(args[1], "TODENSE") {
		return resp.Int(1)
	}
	return registersOf(t, s)
}

// pfdebugNoOp replies to a PFDEBUG that leaves the value unchanged. As in Redis, GETREG converts a sparse value
// to dense.
func pfdebugNoOp(v View, args [][]byte) (reply resp.Value, ok bool) {
	s, errReply := getSketch(v, args[2])
	switch op := args[1]; {
	case errReply.IsError():
		return errReply, true
	case s == nil:
		return resp.Err("ERR The specified key does not exist"), true
	case cmdarg.Is(op, "ENCODING") && s.Dense():
		return resp.Status("dense"), true
	case cmdarg.Is(op, "ENCODING"):
		return resp.Status("sparse"), true
	case cmdarg.Is(op, "DECODE") && s.Dense():
		return resp.Err("ERR HLL encoding is not sparse"), true
	case cmdarg.Is(op, "DECODE"):
		text, err := s.Runs()
		if err != nil {
			return errCorruptSketch, true
		}
		return resp.Str(text), true
	case cmdarg.Is(op, "TODENSE"):
		return resp.Int(0), s.Dense()
	case cmdarg.Is(op, "GETREG"):
		if !s.Dense() {
			return reply, false
		}
		return registersOf(v, s), true
	}
	return resp.Err("ERR Unknown PFDEBUG subcommand '" + string(args[1]) + "'"), true
}

// registersOf replies with the registers of a dense HyperLogLog. Unlike sparse ones, they cannot be corrupt.
func registersOf(v View, s hyperloglog.Sketch) resp.Value {
	var values hyperloglog.Values
	if values.Include(s) != nil {
		return errCorruptSketch
	}
	list := NewElems(v, len(values))
	for _, value := range values {
		list = append(list, resp.Int(int(value)))
	}
	return resp.List(list...)
}

func pfselftestCmd(View, [][]byte) resp.Value {
	if err := hyperloglog.SelfTest(); err != nil {
		return resp.Err("TESTFAILED " + err.Error())
	}
	return resp.OK
}
