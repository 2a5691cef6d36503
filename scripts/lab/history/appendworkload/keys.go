package appendworkload

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"

	"phonond/redisproto/resp"
	"phonond/scripts/lab/history/serial"
)

const (
	// activeCells is the number of key sets (cells) that clients write to at a time.
	activeCells = 3
	// cellUses is the number of scenarios after which a key set is replaced, which keeps its lists short.
	cellUses = 24
)

// cell is a set of keys that are used together. It has two hash tags: one under [Everywhere], and the other usually
// under [Ordinary].
type cell struct {
	everywhere, other string
	uses              int
	// split is set when the tags turn out to be in different groups. A transaction then uses only one of them.
	split atomic.Bool
}

// cell returns one of the key sets (cells) that clients currently write to.
func (w *Workload) cell() *cell {
	w.mu.Lock()
	defer w.mu.Unlock()
	i := w.rng.IntN(activeCells)
	if c := w.active[i]; c == nil || c.uses >= cellUses || c.split.Load() && c.uses >= cellUses/6 {
		name := fmt.Sprint(w.o.Name, ":", len(w.cells))
		w.active[i] = &cell{everywhere: Everywhere + name, other: Ordinary + name}
		if len(w.cells)%3 == 2 { // write intents are per tag, so only such a cell has transactions that depend on two
			w.active[i].other = Everywhere + name + ":2"
		}
		w.cells = append(w.cells, w.active[i])
	}
	w.active[i].uses++
	return w.active[i]
}

// stringNames are the names of the string keys of each tag, in ascending order. Each tag also has a list.
var stringNames = []string{"a", "b"}

const listName = "list"

func (c *cell) tags() []string { return []string{c.everywhere, c.other} }

func (c *cell) keys() (keys []key) {
	for _, tag := range c.tags() {
		keys = append(keys, key{cell: c, tag: tag, name: listName})
		keys = append(keys, c.strings(tag)...)
	}
	return keys
}

func (c *cell) strings(tag string) (keys []key) {
	for _, name := range stringNames {
		keys = append(keys, key{cell: c, tag: tag, name: name})
	}
	return keys
}

// some returns n random keys that a transaction can use together. They may repeat.
func (c *cell) some(rng *rand.Rand, n int) (keys []key) {
	all := c.together(rng, c.keys())
	for range n {
		keys = append(keys, pick(rng, all))
	}
	return keys
}

// together returns a subset of keys that one transaction can use: those of one tag if the cell is split.
func (c *cell) together(rng *rand.Rand, keys []key) []key {
	if !c.split.Load() {
		return keys
	}
	tag := pick(rng, keys).tag
	return slices.DeleteFunc(slices.Clone(keys), func(k key) bool { return k.tag != tag })
}

// key is a key that the checker sees as a list: a Redis list, a string of comma-terminated values, or an
// expiring key.
type key struct {
	cell      *cell
	tag, name string
	// An expiring key is written once, with the value k.stored. Its expiry counts as appending the value
	// k.expired. It is read only after the write is acknowledged.
	stored, expired int
}

func (k key) String() string { return k.name + "{" + k.tag + "}" }

func (k key) isEverywhere() bool { return strings.HasPrefix(k.tag, Everywhere) }

// parse returns the list in a reply. Text that is not a number becomes -1, which the checker reports.
func (k key) parse(v resp.Value) (list []int) {
	if k.expired != 0 && v.Kind == resp.Nil {
		return []int{k.stored, k.expired}
	}
	texts := strings.FieldsFunc(v.Str, func(r rune) bool { return r == ',' })
	for _, e := range v.Elems {
		texts = append(texts, e.Str)
	}
	for _, text := range texts {
		value, err := strconv.Atoi(text)
		if err != nil {
			value = -1
		}
		list = append(list, value)
	}
	return list
}

// step is one command of a transaction, and the reads or the append that it stands for.
type step struct {
	args  []string
	keys  []key // the keys that the command reads, or the key that it appends to
	value int   // the value that the command appends
	array bool  // true if the reply has an element for each key
	named bool  // true if the array reply has each key's name after its value
}

func command(args ...string) step { return step{args: args} }

func (k key) append(value int) step {
	args := []string{"APPEND", k.String(), fmt.Sprint(value, ",")}
	if k.name == listName {
		args = []string{"RPUSH", k.String(), strconv.Itoa(value)}
	}
	return step{args: args, keys: []key{k}, value: value}
}

func (k key) read() step {
	if k.name == listName {
		return step{args: []string{"LRANGE", k.String(), "0", "-1"}, keys: []key{k}}
	}
	return step{args: []string{"GET", k.String()}, keys: []key{k}}
}

// mget reads the strings of one tag. Across tags, MGET would not be atomic.
func (c *cell) mget(tag string) step {
	s := step{args: []string{"MGET"}, keys: c.strings(tag), array: true}
	for _, k := range s.keys {
		s.args = append(s.args, k.String())
	}
	return s
}

// indexKey returns the name of a set that contains stringNames.
func indexKey(tag string) string { return "index{" + tag + "}" }

// sort reads the string keys of tag through a SORT pattern. The only key that the command declares is
// indexKey(named).
func (c *cell) sort(rng *rand.Rand, named, tag string) step {
	pattern := "*{" + tag + "}"
	args := []string{pick(rng, []string{"SORT", "SORT_RO"}), indexKey(named), "ALPHA", "GET", pattern}
	if rng.IntN(2) == 0 { // BY makes the order depend on the values, so the reply must name each key
		return step{args: append(args, "GET", "#", "BY", pattern), keys: c.strings(tag), array: true, named: true}
	}
	return step{args: args, keys: c.strings(tag), array: true}
}

// ops returns the operations of a step, with the lists that its reply shows.
func (s step) ops(reply resp.Value) (ops []serial.Op) {
	for i, k := range s.keys {
		op := serial.Op{Key: k.String(), Value: s.value}
		switch {
		case s.value != 0:
		case !s.array:
			op.List = k.parse(reply)
		case len(reply.Elems) == 0: // SORT of an index that does not exist yet
			continue
		default:
			op.List = k.parse(s.element(reply, i))
		}
		ops = append(ops, op)
	}
	return ops
}

// element returns the part of an array reply for key i. If there is none, it returns text that is not a number.
func (s step) element(reply resp.Value, i int) resp.Value {
	if s.named {
		i = slices.IndexFunc(reply.Elems, func(e resp.Value) bool { return e.Str == s.keys[i].name }) - 1
	}
	if i < 0 || i >= len(reply.Elems) {
		return resp.Str("missing")
	}
	return reply.Elems[i]
}
