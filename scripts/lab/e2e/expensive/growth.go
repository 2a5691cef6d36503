package expensive

import (
	"maps"
	"slices"
	"strings"

	"phonond/redisproto/resp"
)

// This file finds, for each command, the input that names only a few elements and yet costs the most on large values.
// A test compares its allocations with the command's stated complexity, and [Sizes] times it beside redis-server.

// fewPlaceholders is [placeholders] for such inputs.
var fewPlaceholders = overlay(placeholders, byName(map[string]string{
	"other":                   "@i x",
	"count num-matches limit": "2 -2",
	"string/key bitmap/key":   "string @new",
	"key1 key2":               "@new",
	"hyperloglog/key":         "hll",
	"hash/key":                "hash",
	"list/key list/source":    "list",
	"set/key set/source":      "set",
	"sorted-set/key":          "zset",
	"sorted-set/src":          "zset",
	"resource":                "resource claimed backlog",

	"element pivot":        "1",
	"index":                "1 -2",
	"end stop":             "2",
	"ltrim/start":          "1",
	"ltrim/stop":           "-1",
	"offset":               "@i",
	"bitmap/value bit":     "1",
	"min":                  "1 [1",
	"max":                  "2 [1",
	"radius width height":  "0.001",
	"stream/start":         "1",
	"stream/end":           "2",
	"stream/id":            "@i-1 > *",
	"threshold":            "1000000",
	"xtrim/threshold":      "1",
	"WAIT:milliseconds":    "1",
	"restore/key":          "@new",
	"hyperloglog/element":  "@new",
	"ref.release/process":  "@process @new",
	"LIMIT:limit":          "1000000",
	"aggregator/numfields": "1",
}))

func overlay(base, changes map[string][]string) map[string][]string {
	all := maps.Clone(base)
	maps.Copy(all, changes)
	return all
}

// commandsOnKeys returns the commands that the state machine executes, set up for such inputs.
func commandsOnKeys() (list []*clientCommand) {
	for _, s := range table.Specs() {
		c := &clientCommand{name: s.Name, group: s.Group, syntax: parseSyntax(s.Syntax), placeholders: fewPlaceholders}
		if s.Complexity != "" && c.inModel() && refusals[c.name] == "" {
			list = append(list, c)
		}
	}
	slices.SortFunc(list, func(a, b *clientCommand) int { return strings.Compare(a.name, b.name) })
	return list
}

// models is a pair of fixtures that differ in size.
type models struct{ small, large *model }

func newModels(small, large scale) (m models, err error) {
	if m.small, err = newModel(small); err == nil {
		m.large, err = newModel(large)
	}
	return m, err
}

// steepest returns the command's input that handles few elements, and for which excess is greatest. excess compares two
// measurements of an input. ok is false if all inputs handle more elements of a larger value.
func (m models) steepest(c *clientCommand, excess func(small, large input) int64) (in input, ok bool, err error) {
	tooMany := false
	s, err := c.search(func(in input) input {
		small := m.small.measure(in)
		if small.reply.IsError() {
			return small
		}
		large := m.large.measure(in)
		large.took = min(large.took, m.large.measure(in).took) // a garbage collection may have delayed one
		if large.handled > 2*small.handled+1<<10 {
			large.reply, tooMany = resp.Err("it handles many elements"), true
		}
		large.cost = max(excess(small, large), 0)
		return large
	})
	if err != nil && tooMany {
		return input{}, false, nil
	}
	return s.best, err == nil, err
}
