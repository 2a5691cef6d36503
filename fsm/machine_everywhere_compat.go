package fsm

import (
	"slices"
	"strconv"

	"phonond/fsm/internal/cmddef"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// How stored entries replay on read-everywhere prefixes.

// Up to 0.2.1: entries have EVERYWHERE.SET instead of [GuardEverywhere], and writes need no intents.
var legacyEverywhereCommands = cmddef.Group("server",
	write("everywhere.set", -2, 0, everywhereSetCmd, "settled [prefix ...]",
		"Sets the read-everywhere prefixes without write intents.").
		Flags(command.Internal),
)

// everywhereSetCmd sets the prefixes in logs below feature level 5. A removed prefix is kept until all
// leaseholders have applied its removal; the first argument is the index that they have all applied.
//
//	EVERYWHERE.SET settled [prefix ...]
func everywhereSetCmd(t *txn, args [][]byte) resp.Value {
	appliedIndex, err := strconv.ParseUint(string(args[1]), 10, 64)
	if err != nil {
		return resp.ErrSyntax
	}
	var list []everywherePrefix
	for _, prefix := range args[2:] {
		list = append(list, everywherePrefix{prefix: string(prefix)})
	}
	for _, old := range t.machine().everywhere.prefixes {
		if slices.ContainsFunc(list, func(p everywherePrefix) bool { return p.prefix == old.prefix }) {
			continue
		}
		if old.ended == 0 {
			old.ended = t.machine().applyingIndex
		}
		if old.ended > appliedIndex {
			list = append(list, old)
		}
	}
	t.everywhere = &everywhere{prefixes: list}
	return resp.OK
}
