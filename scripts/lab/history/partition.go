package history

import (
	"slices"
	"strings"

	"phonond/fsm"
	"phonond/redisproto/command"
)

// partition is a set of keys connected by multi-key operations, usually a single key, and all operations on
// them.
type partition struct {
	keys []string
	ops  []*Op
}

// commandTable looks up commands in the state machine's table.
type commandTable struct{ table fsm.Table }

// keys returns the keys of a command, or nil if it is unknown or invalid.
func (r commandTable) keys(args []string) []string {
	call := callOf(args)
	cmd := r.table.Lookup(call.Args)
	if cmd == nil || !cmd.ArityOK(len(args)) {
		return nil
	}
	found, ok := cmd.Keys(nil, call.Args)
	if !ok {
		return nil
	}
	keys := make([]string, len(found))
	for i, k := range found {
		keys[i] = string(k)
	}
	return keys
}

// keysOf returns the keys of all commands of an operation.
func (r commandTable) keysOf(op *Op) (keys []string) {
	for _, args := range op.commands() {
		keys = append(keys, r.keys(args)...)
	}
	return keys
}

// readOnly reports whether all commands of op are read-only.
func (r commandTable) readOnly(op *Op) bool {
	return !slices.ContainsFunc(op.commands(), func(args []string) bool { return !r.has(args, command.ReadOnly) })
}

// has reports whether a command's spec has flag.
func (r commandTable) has(args []string, flag command.Flags) bool {
	cmd := r.table.Lookup(callOf(args).Args)
	return cmd != nil && cmd.Has(flag)
}

// unchecked lists commands that have no key or only prepare others. They are counted but not checked.
var unchecked = wordSet("ping echo script info hello auth select client time dbsize command config watch")

// partitions splits the history into independently checkable partitions, ordered by first call. The second
// result lists the operations that belong to none and cannot be checked.
func (r commandTable) partitions(ops []Op) (parts []*partition, left []*Op) {
	sets := union{}
	first := make([]string, len(ops))
	for i := range ops {
		keys := r.keysOf(&ops[i])
		if len(keys) == 0 {
			if len(ops[i].Args) == 0 || !unchecked[strings.ToLower(ops[i].Args[0])] && !isSession(ops[i].Args) {
				left = append(left, &ops[i])
			}
			continue
		}
		first[i] = keys[0]
		for _, k := range keys {
			sets.join(keys[0], k)
		}
	}
	byRoot := map[string]*partition{}
	for i := range ops {
		if first[i] == "" {
			continue
		}
		root := sets.root(first[i])
		p := byRoot[root]
		if p == nil {
			p = &partition{}
			byRoot[root] = p
			parts = append(parts, p)
		}
		p.ops = append(p.ops, &ops[i])
	}
	for k := range sets {
		p := byRoot[sets.root(k)]
		p.keys = append(p.keys, k)
	}
	for _, p := range parts {
		slices.Sort(p.keys)
		slices.SortStableFunc(p.ops, func(a, b *Op) int { return int(a.Call - b.Call) })
	}
	return parts, left
}

// union is a union-find structure of keys: it maps each key to its parent, a root to itself.
type union map[string]string

func (u union) root(k string) string {
	parent, ok := u[k]
	if !ok || parent == k {
		u[k] = k
		return k
	}
	u[k] = u.root(parent)
	return u[k]
}

func (u union) join(a, b string) { u[u.root(b)] = u.root(a) }

// has reports whether the predicate is true for any command in p.
func (p *partition) has(kind func(args []string) bool) bool {
	return slices.ContainsFunc(p.ops, func(op *Op) bool { return kind(op.Args) })
}

// unsupported returns an operation that the partition's model does not support, or nil.
func (p *partition) unsupported(knows func(args []string) bool) *Op {
	for _, op := range p.ops {
		if slices.ContainsFunc(op.commands(), func(args []string) bool { return !knows(args) }) {
			return op
		}
	}
	return nil
}

// isValueCommand reports whether [valueModel] supports a command.
func isValueCommand(args []string) bool {
	name := strings.ToLower(args[0])
	if name == "set" {
		return !slices.ContainsFunc(args[min(3, len(args)):], hasTTL)
	}
	return valueCommands[name] || findScript(args) != nil
}

// hasTTL reports whether an option of SET concerns the TTL.
func hasTTL(option string) bool {
	switch strings.ToUpper(option) {
	case "EX", "PX", "EXAT", "PXAT", "KEEPTTL":
		return true
	}
	return false
}

// relevant drops the operations that cannot affect the search: rejected ones, and reads without a reply.
func (r commandTable) relevant(ops []*Op) []*Op {
	var kept []*Op
	for _, op := range ops {
		if op.Outcome == Answered || op.Outcome == Unknown && !r.readOnly(op) {
			kept = append(kept, op)
		}
	}
	return kept
}

// FinalReads returns commands that read the whole value of every key in the history. After the faults have
// ended, the caller must send and record them through every node; otherwise nothing observes the last writes.
func FinalReads(ops []Op) [][]string {
	r := commandTable{fsm.DataCommands()}
	var reads [][]string
	merged := map[string]bool{}
	for i := range ops {
		if args := ops[i].Args; usesPayloads(args) && !merged[args[1]] {
			merged[args[1]] = true
			reads = append(reads, finalPayloadReads(args[1])...)
		}
	}
	seen := map[string]int{} // for each key, 1 plus the index of its read command in reads
	for i := range ops {
		for _, args := range ops[i].commands() {
			keys := r.keys(args)
			if len(keys) > 0 && merged[keys[0]] {
				continue
			}
			if isReference(args) {
				keys = keys[:1] // REF.INFO on the first key also reports the command's other keys
			}
			for _, k := range keys {
				if seen[k] == 0 {
					reads = append(reads, []string{"GET", k})
					seen[k] = len(reads)
				}
				read := []string{"REF.INFO", k}
				if !isReference(args) {
					c, ok := contents[r.kind(args)]
					if !ok {
						continue
					}
					read = slices.Clone(c.read)
					read[1] = k
				}
				reads[seen[k]-1] = read
			}
		}
	}
	return reads
}

// kind returns the value type that a command operates on, as TYPE names it, or "" for string and generic
// commands.
func (r commandTable) kind(args []string) string {
	switch cmd := r.table.Lookup(callOf(args).Args); {
	case cmd == nil: // EXEC, whose commands are in Op.Calls
	case cmd.Group == "sorted-set":
		return "zset"
	case slices.Contains([]string{"hash", "list", "set", "stream"}, cmd.Group):
		return cmd.Group
	}
	return ""
}
