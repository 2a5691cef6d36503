package expensive

import (
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// element is a part of a command's syntax: a word, or a group of alternatives.
type element struct {
	word         string
	alternatives [][]element
	optional     bool // the group is in square brackets
	repeated     bool // the group ends with "..."
}

var (
	// unambiguous adds what the notation of redis.io leaves to the reader.
	unambiguous = strings.NewReplacer("M|KM|FT|MI", "unit", "NX|XX|IFEQ", "NX | XX | IFEQ", "]|", "] | ")
	token       = regexp.MustCompile(`[\[\]()]|[^\s\[\]()]+`)
)

// parseSyntax parses the syntax of a command's arguments.
func parseSyntax(syntax string) element {
	tokens := token.FindAllString(unambiguous.Replace(syntax), -1)
	return parseGroup(&tokens, false)
}

// parseGroup consumes tokens up to the end of a group.
//
// A bar within a word separates only words, as in [AGGREGATE SUM|MIN|MAX]. But in a nested group, a bar beside a
// placeholder separates whole alternatives, as in [EX seconds|PX milliseconds].
func parseGroup(tokens *[]string, nested bool) (group element) {
	var sequence []element
	endSequence := func() {
		group.alternatives = append(group.alternatives, sequence)
		sequence = nil
	}
	for len(*tokens) > 0 {
		t := (*tokens)[0]
		*tokens = (*tokens)[1:]
		switch words := strings.Split(t, "|"); {
		case t == "]" || t == ")":
			endSequence()
			return group
		case t == "[" || t == "(":
			inner := parseGroup(tokens, true)
			inner.optional = t == "["
			sequence = append(sequence, inner)
		case t == "...":
			group.repeated = nested
		case t == "|":
			endSequence()
		case len(words) == 1:
			sequence = append(sequence, element{word: t})
		case nested && isPlaceholder(t):
			for i, word := range words {
				if i > 0 {
					endSequence()
				}
				sequence = append(sequence, element{word: word})
			}
		default:
			var oneOf element
			for _, word := range words {
				oneOf.alternatives = append(oneOf.alternatives, []element{{word: word}})
			}
			sequence = append(sequence, oneOf)
		}
	}
	endSequence()
	return group
}

func isPlaceholder(word string) bool { return word != strings.ToUpper(word) }

// repeats is how often an oversized input repeats the keys or options that may be repeated.
const repeats = 100

// choices selects one input of a command. It maps the name of each decision to the chosen option, by default the first.
type choices map[string]int

// decision is a place at which the inputs of a command differ.
type decision struct {
	name    string
	options int
}

// expansion is an input that is being generated.
type expansion struct {
	command   *clientCommand
	choices   choices
	oversized bool // whether it may repeat arguments, and use oversized values

	args      []string
	words     []string   // the word of the syntax behind each argument
	decisions []decision // those that it has met
}

// expand returns the input that choices select, and the decisions that have led to it.
func (c *clientCommand) expand(ch choices, oversized bool) (args []string, decisions []decision) {
	name := strings.Split(c.name, "|")
	x := expansion{command: c, choices: ch, oversized: oversized, args: name, words: slices.Clone(name)}
	x.group(c.syntax, "")
	for i, word := range x.words {
		if counted := map[string]string{"numkeys": "key", "numfields": "field"}[word]; counted != "" {
			n := 0
			for i+1+n < len(x.words) && x.words[i+1+n] == counted {
				n++
			}
			x.args[i] = strconv.Itoa(n)
		}
	}
	return x.args, x.decisions
}

// decide returns the chosen one of several options.
func (x *expansion) decide(name string, options int) int {
	if d := (decision{name, options}); options > 1 && !slices.Contains(x.decisions, d) {
		x.decisions = append(x.decisions, d)
	}
	return x.choices[name] % options
}

// group appends one of a group's alternatives. path identifies the group within the syntax.
func (x *expansion) group(g element, path string) {
	chosen := x.decide(path+"|", len(g.alternatives))
	for i, e := range g.alternatives[chosen] {
		if e.word != "" {
			x.word(e.word)
			continue
		}
		inner := fmt.Sprint(path, "/", chosen, ".", i)
		for range x.occurrences(e, inner) {
			x.group(e, inner)
		}
	}
}

// occurrences returns how often a group occurs. One decision covers all repetitions, because some must match, as those
// of keys and their weights.
func (x *expansion) occurrences(g element, path string) int {
	var words []string
	for _, e := range g.alternatives[0] {
		words = append(words, e.word)
	}
	// A continuation repeats what precedes it, as in "key [key ...]".
	continuation := g.repeated && slices.Equal(words, x.words[max(len(x.words)-len(words), 0):])
	switch {
	case g.optional && !continuation && x.decide(path+"?", 2) == 0:
		return 0
	case g.repeated && x.oversized && x.decide("repeat", 2) == 1:
		return repeats
	case continuation:
		return 0
	}
	return 1
}

// word appends a keyword, or a value for a placeholder. A placeholder has the same value throughout an input.
func (x *expansion) word(word string) {
	arg := word
	if isPlaceholder(word) {
		name, values := x.command.valuesOf(x.words[len(x.words)-1], word, x.oversized)
		arg = values[x.decide(name, len(values))]
	}
	x.args = append(x.args, arg)
	x.words = append(x.words, word)
}
