package commands

import (
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
)

// A command template is written as in the Redis documentation, with markers for random choices:
//
//	word       itself, or a random value if it is a key of words
//	a|b        one of them
//	x...       x one to three times
//	#key       a count, usually followed by that many keys
//	( x y )    x y, or nothing
//	< a , b >  any subset of a and b, in any order
//
// node is a part of a parsed template.
type node struct {
	kind  byte // 'w' word, '(' optional part, '<' unordered subset, 's' sequence
	word  string
	parts []node
}

// parse parses a command template.
func parse(template string) node {
	n, rest := parseSeq(strings.Fields(template))
	if len(rest) > 0 {
		panic("compat: unbalanced " + template)
	}
	return n
}

func parseSeq(tokens []string) (n node, rest []string) {
	n.kind = 's'
	for len(tokens) > 0 {
		switch t := tokens[0]; t {
		case ")", ">", ",":
			return n, tokens
		case "(":
			inner, rest := parseSeq(tokens[1:])
			n.parts = append(n.parts, node{kind: '(', parts: []node{inner}})
			tokens = rest[1:]
		case "<":
			options := node{kind: '<'}
			for tokens[0] != ">" {
				var option node
				option, tokens = parseSeq(tokens[1:])
				options.parts = append(options.parts, option)
			}
			n.parts = append(n.parts, options)
			tokens = tokens[1:]
		default:
			n.parts = append(n.parts, node{kind: 'w', word: t})
			tokens = tokens[1:]
		}
	}
	return n, nil
}

// generator generates random commands from templates. Unlike the simulator's generator, it does not read the command
// table: it must also send the options that phonond has overlooked, and invalid arguments.
type generator struct {
	*rand.Rand
	tag    string // hash tag that prefixes all keys
	plain  bool   // do not mutate commands into invalid ones
	unique int64
}

func newGenerator(seed uint64) *generator {
	return &generator{Rand: rand.New(rand.NewPCG(seed, 0)), tag: "{t}"}
}

// one returns a random element of a list.
func (d *generator) one(list ...string) string { return list[d.IntN(len(list))] }

// chance returns true with probability 1/n.
func (d *generator) chance(n int) bool { return d.IntN(n) == 0 }

// command generates a command from a template, and occasionally makes it invalid.
func (d *generator) command(template node) []string {
	args := d.expand(nil, template)
	if d.plain {
		return args
	}
	switch d.IntN(60) {
	case 0: // drop an argument
		if len(args) > 1 {
			at := 1 + d.IntN(len(args)-1)
			args = slices.Delete(args, at, at+1)
		}
	case 1: // add a surplus argument
		args = append(args, d.word("junk"))
	case 2: // corrupt an argument
		if len(args) > 2 {
			args[2+d.IntN(len(args)-2)] = d.word("junk")
		}
	}
	return args
}

func (d *generator) expand(args []string, n node) []string {
	switch n.kind {
	case 's':
		for _, p := range n.parts {
			args = d.expand(args, p)
		}
	case '(':
		if d.chance(2) {
			args = d.expand(args, n.parts[0])
		}
	case '<':
		for _, i := range d.Perm(len(n.parts)) {
			if d.IntN(len(n.parts)+1) < 2 {
				args = d.expand(args, n.parts[i])
			}
		}
	case 'w':
		word, times := n.word, 1
		if w, ok := strings.CutSuffix(word, "..."); ok {
			word, times = w, 1+d.IntN(3)
		}
		if keys, ok := strings.CutPrefix(word, "#"); ok {
			times = 1 + d.IntN(3)
			count := strconv.Itoa(times)
			if !d.plain && d.chance(12) {
				count = d.word("numkeys")
			}
			word, args = keys, append(args, count)
		}
		for range times {
			args = append(args, d.word(word))
		}
	}
	return args
}

// word returns a random value for a word of a template.
func (d *generator) word(word string) string {
	if choices := strings.Split(word, "|"); len(choices) > 1 {
		word = d.one(choices...)
	}
	if pool, ok := strings.CutSuffix(word, "key"); ok {
		return d.key(pool)
	}
	if word == "ttl" || word == "ttlms" || word == "later" || word == "laterms" {
		return d.deadline(word)
	}
	if list, ok := words[word]; ok {
		return d.one(list...)
	}
	if d.chance(6) && !d.plain { // randomize upper and lower case
		b := []byte(word)
		for i := range b {
			if d.chance(2) {
				b[i] = strings.ToLower(word)[i]
			}
		}
		return string(b)
	}
	return word
}

// pools has one letter for each pool of keys; the keys of a pool usually have one type. The HyperLogLog pool P
// is excluded: in Redis, PFCOUNT rewrites those values, so string commands on them would get different replies.
const pools = "shlezbigx"

// key returns a random key, usually from the given pool, and always if the pool's letter is upper case.
func (d *generator) key(pool string) string {
	if pool == "" || pool != strings.ToUpper(pool) && d.chance(8) {
		pool = string(pools[d.IntN(len(pools))])
	}
	return d.tag + pool + strconv.Itoa(1+d.IntN(3))
}

// deadline returns a random TTL or absolute expiry time. All are distinct, so that their order never depends on
// timing.
func (d *generator) deadline(word string) string {
	if !d.plain && d.chance(4) {
		return d.one(words["bad"+word]...)
	}
	d.unique++
	n := 100_000 + 7*d.unique + int64(d.IntN(3))*1_000_003
	switch word {
	case "ttlms":
		n *= 1000
	case "later":
		n += 4_000_000_000
	case "laterms":
		n = (n + 4_000_000_000) * 1000
	}
	return strconv.FormatInt(n, 10)
}
