package fsm

import (
	"slices"

	"phonond/fsm/internal/cmddef"
	"phonond/fsm/internal/codec"
	"phonond/fsm/internal/dict"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// everywhere lists the read-everywhere prefixes, whose keys any replica may read locally: see package
// cluster/internal/group/everywhere. It is replicated, so that all replicas switch prefixes at the same entry. It is
// immutable: commands replace it.
type everywhere struct {
	prefixes []everywherePrefix
	// guarded is true if writes under these prefixes must be declared first (write intents). Only
	// [legacyEverywhereCommands] set prefixes without it.
	guarded bool
}

type everywherePrefix struct {
	prefix string
	ended  uint64 // Raft index that removed the prefix, 0 while it is active; see [legacyEverywhereCommands]
}

// GuardEverywhere is the command that sets the read-everywhere prefixes.
const GuardEverywhere = "everywhere.guard"

var everywhereCommands = cmddef.Group("server",
	write(GuardEverywhere, -1, 0, everywhereGuardCmd, "[prefix ...]",
		"Sets the read-everywhere prefixes. Writes to their keys then need a write intent.").
		Flags(command.Internal),
	write(DeclareIntents, 2, 0, declareIntentsCmd, "buckets",
		"Declares the write intents that all leaseholders have acknowledged, for the rest of the entry.").
		Flags(command.Internal),
)

// everywhereGuardCmd implements EVERYWHERE.GUARD [prefix ...].
func everywhereGuardCmd(t *txn, args [][]byte) resp.Value {
	t.everywhere = &everywhere{guarded: len(args) > 1}
	for _, prefix := range args[1:] {
		t.everywhere.prefixes = append(t.everywhere.prefixes, everywherePrefix{prefix: string(prefix)})
	}
	return resp.OK
}

// EverywhereKeys is the set of keys under a read-everywhere prefix. It is immutable, and may be used
// concurrently with Apply.
type EverywhereKeys struct {
	everywhere
	tag  func(key []byte) []byte
	hash dict.Hasher
}

func (m *machine) EverywhereKeys() EverywhereKeys {
	return EverywhereKeys{everywhere: m.everywhere, tag: m.cfg.Tag, hash: m.hasher()}
}

// Empty reports whether there are no read-everywhere prefixes.
func (c *EverywhereKeys) Empty() bool { return len(c.prefixes) == 0 }

// Guarded reports whether read-everywhere prefixes exist, and writes under them must be declared first (write
// intents). Only then may replicas read such keys locally.
func (c *EverywhereKeys) Guarded() bool { return c.guarded }

// Equal reports whether c and o have the same prefixes, and agree on whether writes need a write intent.
func (c *EverywhereKeys) Equal(o *EverywhereKeys) bool {
	return c.guarded == o.guarded && slices.Equal(c.prefixes, o.prefixes)
}

// Guards reports whether c has exactly these prefixes, and writes to them need a write intent.
func (c *EverywhereKeys) Guards(prefixes []string) bool {
	same := func(p everywherePrefix, s string) bool { return p.prefix == s }
	return (c.guarded || c.Empty()) && slices.EqualFunc(c.prefixes, prefixes, same)
}

// Contains reports whether key is under a read-everywhere prefix.
func (c *EverywhereKeys) Contains(key []byte) bool {
	_, covered := c.bucket(key)
	return covered
}

// bucket returns the hash bucket of a key under a read-everywhere prefix. Keys with the same tag share a
// bucket, so a command's key arguments also cover its implicit keys, such as phonon_R.nodelist.
func (c *EverywhereKeys) bucket(key []byte) (b Bucket, covered bool) {
	if c.tag != nil {
		key = c.tag(key)
	}
	for _, p := range c.prefixes {
		if len(key) >= len(p.prefix) && string(key[:len(p.prefix)]) == p.prefix {
			return Bucket(c.hash.Sum(key) % uint64(AllKeys)), true
		}
	}
	return 0, false
}

func encodeEverywhere(e *codec.Encoder, list []everywherePrefix) {
	e.Uvarint(uint64(len(list)))
	for _, p := range list {
		e.Text(p.prefix)
		e.Uvarint(p.ended)
	}
}

func decodeEverywhere(d *codec.Decoder) (list []everywherePrefix) {
	for range d.Repeat {
		list = append(list, everywherePrefix{prefix: d.Text(), ended: d.Uvarint()})
	}
	return list
}

func encodeGuarded(e *codec.Encoder, m *machine) { e.Bool(m.everywhere.guarded) }

func decodeGuarded(d *codec.Decoder, m *machine) {
	m.everywhere.guarded = d.Bool()
	if m.everywhere.guarded && len(m.everywhere.prefixes) == 0 {
		d.Failf("guard flag without a read-everywhere prefix")
	}
}
