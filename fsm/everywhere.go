package fsm

import (
	"slices"
	"strconv"

	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// everywhere lists the prefixes of the covered keys, which replicas read locally: see package
// cluster/localread/everywhere. It is replicated, so that all replicas cover the same keys at the same entry. It is
// immutable: a command replaces it.
type everywhere struct {
	prefixes []everywherePrefix
	// guarded is true if changes of covered keys need an intent. Prefixes from below feature level 5 are
	// not guarded, because their entries must have the effect that they have on released nodes.
	guarded bool
}

type everywherePrefix struct {
	prefix string
	ended  uint64 // index of the entry that removed an unguarded prefix, else 0
}

// GuardEverywhere is the command that sets the prefixes. Nodes propose it only from feature level 5 on.
const GuardEverywhere = "everywhere.guard"

var everywhereCommands = group("server",
	write(GuardEverywhere, -1, 0, everywhereGuardCmd, "[prefix ...]", "Sets the prefixes of the keys that are read in every region. Their changes need an intent.").flags(command.Internal),
	write(DeclareIntents, 2, 0, declareIntentsCmd, "buckets", "Declares the intents that all leaseholders have acknowledged, for the rest of the entry.").flags(command.Internal),
	write("everywhere.set", -2, 0, everywhereSetCmd, "settled [prefix ...]", "Sets these prefixes in the logs of release b77a793.").flags(command.Internal),
)

func everywhereGuardCmd(t *Tx, args [][]byte) resp.Value {
	t.everywhere = &everywhere{guarded: len(args) > 1}
	for _, prefix := range args[1:] {
		t.everywhere.prefixes = append(t.everywhere.prefixes, everywherePrefix{prefix: string(prefix)})
	}
	return resp.OK
}

// everywhereSetCmd keeps a removed prefix until all leaseholders have applied its removal, which the
// first argument says.
func everywhereSetCmd(t *Tx, args [][]byte) resp.Value {
	settled, err := strconv.ParseUint(string(args[1]), 10, 64)
	if err != nil {
		return resp.ErrSyntax
	}
	var list []everywherePrefix
	for _, prefix := range args[2:] {
		list = append(list, everywherePrefix{prefix: string(prefix)})
	}
	for _, old := range t.m.everywhere.prefixes {
		if slices.ContainsFunc(list, func(p everywherePrefix) bool { return p.prefix == old.prefix }) {
			continue
		}
		if old.ended == 0 {
			old.ended = t.m.applyingIndex
		}
		if old.ended > settled {
			list = append(list, old)
		}
	}
	t.everywhere = &everywhere{prefixes: list}
	return resp.OK
}

// Coverage says which keys of a state are covered. It is immutable, and may be used while entries are applied.
type Coverage struct {
	everywhere
	tag  func(key []byte) []byte
	hash hasher
}

// Coverage returns the covered keys. The caller holds off Apply.
func (m *Machine) Coverage() Coverage { return Coverage{m.everywhere, m.cfg.Tag, m.hasher()} }

// Empty reports whether no key is covered.
func (c *Coverage) Empty() bool { return len(c.prefixes) == 0 }

// Guarded reports whether keys are covered, and their changes need an intent. Only then may replicas read them.
func (c *Coverage) Guarded() bool { return c.guarded }

// Equal reports whether two states of a group cover the same keys in the same way.
func (c *Coverage) Equal(o *Coverage) bool {
	return c.guarded == o.guarded && slices.Equal(c.prefixes, o.prefixes)
}

// Guards reports whether c is the result of [GuardEverywhere] with these prefixes.
func (c *Coverage) Guards(prefixes []string) bool {
	return (c.guarded || c.Empty()) && slices.EqualFunc(c.prefixes, prefixes, func(p everywherePrefix, s string) bool { return p.prefix == s })
}

// Covers reports whether a key is covered.
func (c *Coverage) Covers(key []byte) bool {
	_, covered := c.bucket(key)
	return covered
}

// bucket returns the bucket of a covered key. Keys with one tag share a bucket, so the keys that a
// command names predict those that it changes beside them, such as the node list of a resource.
func (c *Coverage) bucket(key []byte) (b Bucket, covered bool) {
	if c.tag != nil {
		key = c.tag(key)
	}
	for _, p := range c.prefixes {
		if len(key) >= len(p.prefix) && string(key[:len(p.prefix)]) == p.prefix {
			return Bucket(c.hash.sum(key) % uint64(AllKeys)), true
		}
	}
	return 0, false
}

func (e *encoder) everywhere(list []everywherePrefix) {
	e.uvarint(uint64(len(list)))
	for _, p := range list {
		e.string(p.prefix)
		e.uvarint(p.ended)
	}
}

func (d *snapshotReader) everywhere() (list []everywherePrefix) {
	for range d.count() {
		list = append(list, everywherePrefix{d.string(), d.uvarint()})
		if d.err != nil {
			return nil
		}
	}
	return list
}

func (e *encoder) guarded(m *Machine) { e.byte(byte(resp.Flag(m.everywhere.guarded).Int)) }

func (d *snapshotReader) guarded(m *Machine) {
	flag := d.byte()
	if d.err == nil && (flag > 1 || flag == 1 && len(m.everywhere.prefixes) == 0) {
		d.failf("it has guard flag %d with %d prefixes", flag, len(m.everywhere.prefixes))
	}
	m.everywhere.guarded = flag == 1
}
