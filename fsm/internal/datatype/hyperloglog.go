package fsm

import (
	"slices"

	"phonond/fsm/internal/hyperloglog"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

var hyperloglogCommands = versionGated(group("hyperloglog",
	write("pfadd", -2, 1, pfaddCmd, "key [element [element ...]]",
		"Adds elements to a HyperLogLog, and returns 1 if it changed.").
		flags(command.DenyOOM|command.Fast).since("2.8.9").noOp(pfaddNoOp).access("RW insert").complexity("O(M)"),
	read("pfcount", -2, 1, pfcountCmd, "key [key ...]",
		"Estimates the number of distinct elements in the union of HyperLogLogs.").
		lastKey(-1, 1).since("2.8.9").access("RW access").complexity("O(M)"),
	write("pfmerge", -2, 1, pfmergeCmd, "destkey [sourcekey [sourcekey ...]]",
		"Merges HyperLogLogs into a destination key.").
		lastKey(-1, 1).flags(command.DenyOOM).since("2.8.9").access("RW access insert", "RO access").
		complexity("O(M)"),
	write("pfdebug", 3, 2, pfdebugCmd, "GETREG|DECODE|ENCODING|TODENSE key",
		"Inspects the encoding of a HyperLogLog, or converts it to dense.").
		flags(command.DenyOOM|command.Admin).since("2.8.9").precheck(pfdebugNoOp).access("RW access").
		complexity("O(1)"),
	read("pfselftest", 1, 0, pfselftestCmd, "", "Runs the HyperLogLog accuracy self-test.").
		flags(command.Admin|command.HideAccess).audit(command.AuditNever).since("2.8.9").complexity("O(1)"),
))

var (
	errNoSketch      = resp.Err("WRONGTYPE Key is not a valid HyperLogLog string value.")
	errCorruptSketch = resp.Err("INVALIDOBJ Corrupted HLL object detected")
)

// getSketch returns the HyperLogLog under a key, or nil if the key does not exist. The result aliases the
// stored string: see [hyperloglog.View].
func getSketch(v *view, key []byte) (s hyperloglog.Sketch, errReply resp.Value) {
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
func pfaddCmd(t *txn, args [][]byte) resp.Value {
	s, errReply := getSketch(&t.view, args[1])
	if errReply.IsError() {
		return errReply
	}
	changed := s == nil
	s = editSketch(s)
	for _, element := range args[2:] {
		larger, err := s.Add(element)
		if err != nil {
			return errCorruptSketch
		}
		changed = changed || larger
	}
	if changed {
		t.replaceString(args[1], s.Text(), editedInPlace, "pfadd")
	}
	return resp.Flag(changed)
}

// editSketch returns a writable copy of s, or a new HyperLogLog if s is nil.
func editSketch(s hyperloglog.Sketch) hyperloglog.Sketch {
	if s == nil {
		return hyperloglog.New()
	}
	return slices.Clone(s)
}

// pfaddNoOp replies to a PFADD of elements that change no register, which is the usual case for elements
// that were added before.
func pfaddNoOp(v *view, args [][]byte) (reply resp.Value, ok bool) {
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
func pfcountCmd(v *view, args [][]byte) resp.Value {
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
func unionSketches(v *view, keys [][]byte) (values hyperloglog.Values, dense bool, errReply resp.Value) {
	for _, key := range keys {
		s, errReply := getSketch(v, key)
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
func pfmergeCmd(t *txn, args [][]byte) resp.Value {
	values, dense, errReply := unionSketches(&t.view, args[1:])
	if errReply.IsError() {
		return errReply
	}
	s, _ := getSketch(&t.view, args[1])
	s = editSketch(s)
	if dense && s.ToDense() != nil || s.Merge(&values) != nil {
		return errCorruptSketch
	}
	t.replaceString(args[1], s.Text(), editedInPlace, "pfadd")
	return resp.OK
}

// pfdebugCmd handles the PFDEBUG calls that convert a HyperLogLog to the dense encoding. pfdebugNoOp handles
// all others.
//
// Usage:
//
//	PFDEBUG GETREG|DECODE|ENCODING|TODENSE key
func pfdebugCmd(t *txn, args [][]byte) resp.Value {
	s, _ := getSketch(&t.view, args[2])
	if s.ToDense() != nil {
		return errCorruptSketch
	}
	t.growString(args[2], s.Text(), editedInPlace)
	if is(args[1], "TODENSE") {
		return resp.Int(1)
	}
	return registersOf(s)
}

// pfdebugNoOp replies to a PFDEBUG that leaves the value unchanged. As in Redis, GETREG converts a sparse value
// to dense.
func pfdebugNoOp(v *view, args [][]byte) (reply resp.Value, ok bool) {
	s, errReply := getSketch(v, args[2])
	switch op := args[1]; {
	case errReply.IsError():
		return errReply, true
	case s == nil:
		return resp.Err("ERR The specified key does not exist"), true
	case is(op, "ENCODING") && s.Dense():
		return resp.Status("dense"), true
	case is(op, "ENCODING"):
		return resp.Status("sparse"), true
	case is(op, "DECODE") && s.Dense():
		return resp.Err("ERR HLL encoding is not sparse"), true
	case is(op, "DECODE"):
		text, err := s.Runs()
		if err != nil {
			return errCorruptSketch, true
		}
		return resp.Str(text), true
	case is(op, "TODENSE"):
		return resp.Int(0), s.Dense()
	case is(op, "GETREG"):
		if !s.Dense() {
			return reply, false
		}
		return registersOf(s), true
	}
	return resp.Err("ERR Unknown PFDEBUG subcommand '" + string(args[1]) + "'"), true
}

// registersOf replies with the registers of a dense HyperLogLog. Unlike sparse ones, they cannot be corrupt.
func registersOf(s hyperloglog.Sketch) resp.Value {
	var values hyperloglog.Values
	if values.Include(s) != nil {
		return errCorruptSketch
	}
	list := make([]resp.Value, len(values))
	for i, value := range values {
		list[i] = resp.Int(int(value))
	}
	return resp.List(list...)
}

func pfselftestCmd(*view, [][]byte) resp.Value {
	if err := hyperloglog.SelfTest(); err != nil {
		return resp.Err("TESTFAILED " + err.Error())
	}
	return resp.OK
}
