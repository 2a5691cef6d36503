package commands

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"phonond/redisproto/resp"
)

// report collects the differences.
type report struct {
	most    int
	seen    map[string]int // the number of differences, by signature
	allowed map[string]int // the number of allowed differences, by their description
	total   int
}

// note counts a difference, and returns true if it is the first of its kind.
func (r *report) note(server string, d difference) bool {
	r.total++
	r.seen[d.signature()]++
	return r.seen[d.signature()] == 1 && !(len(r.seen) > r.most)
}

func (r *report) allow(d difference) { r.allowed[d.name+": "+d.allowed.What]++ }

// full reports whether the maximum number of distinct differences was found.
func (r *report) full() bool { return len(r.seen) >= r.most }

// show prints a difference with the steps that lead to it.
func (r *report) show(server, where string, steps []step, d difference) {
	fmt.Printf("\nDIFFERENCE %s: %s (%s)\n", server, d.name, where)
	for i, s := range steps {
		mark := " "
		if i == d.at {
			mark = "*"
		}
		fmt.Printf(" %s %.400s\n", mark, s)
	}
	if d.note != "" {
		fmt.Printf("   note: %s\n", d.note)
	}
	fmt.Printf("   want %.1000s\n   got  %.1000s\n", shown(d.want), shown(d.got))
}

// finish prints the totals.
func (r *report) finish() error {
	for _, what := range slices.Sorted(maps.Keys(r.allowed)) {
		fmt.Printf("known difference, seen %d times: %s\n", r.allowed[what], what)
	}
	if r.total > 0 {
		return fmt.Errorf("%w: %d times, of %d kinds", errDiffers, r.total, len(r.seen))
	}
	fmt.Println("no differences from Redis beyond the known ones")
	return nil
}

// shown returns a reply in one line.
func shown(v resp.Value) string {
	switch v.Kind {
	case resp.None:
		return "nothing"
	case resp.Integer, resp.Bool:
		return fmt.Sprintf("%s%d", kindNamesOf[v.Kind], v.Int)
	case resp.Nil, resp.NilArray:
		return kindNamesOf[v.Kind]
	case resp.Array, resp.Map, resp.Set, resp.Push:
		var parts []string
		for _, e := range v.Elems {
			parts = append(parts, shown(e))
		}
		return kindNamesOf[v.Kind] + "[" + strings.Join(parts, " ") + "]"
	}
	return fmt.Sprintf("%s%q", kindNamesOf[v.Kind], v.Str)
}

var kindNamesOf = map[resp.Kind]string{
	resp.Simple:    "+",
	resp.Error:     "-",
	resp.Integer:   ":",
	resp.Bulk:      "",
	resp.Nil:       "nil",
	resp.NilArray:  "nil array",
	resp.Array:     "",
	resp.Map:       "map",
	resp.Set:       "set",
	resp.Double:    "double ",
	resp.Bool:      "bool ",
	resp.BigNumber: "big ",
	resp.Verbatim:  "verbatim ",
	resp.Push:      "push",
}

// fail counts and prints a failure that is not a difference between replies.
func (r *report) fail(text string) {
	r.total++
	r.seen[text]++
	fmt.Println("DIFFERENCE", text)
}
