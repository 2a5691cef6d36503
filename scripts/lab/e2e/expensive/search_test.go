package expensive

import (
	"strings"
	"testing"

	"phonond/redisproto/resp"
)

// The search must find inputs that are expensive only through several arguments together.
func TestSearchFindsTheKnownExpensiveInputs(t *testing.T) {
	m, err := newModel(smallScale)
	if err != nil {
		t.Fatal(err)
	}
	for name, want := range map[string]string{
		"sort_ro":     "GET wide-string* GET wide-string*",
		"srandmember": "set -1000000",
		"setbit":      " 134217000 1",
		"xread":       "stream stream 0 0",
		"zunionstore": "@new 101 ",
	} {
		spec := table.Lookup(byteArgs([]string{name}))
		c := &clientCommand{name: name, group: spec.Group, syntax: parseSyntax(spec.Syntax), placeholders: placeholders}
		inputs, err := c.mostExpensive(m.measure)
		if err != nil {
			t.Fatal(err)
		}
		if got := strings.Join(inputs[len(inputs)-1].args, " "); !strings.Contains(got, want) {
			t.Errorf("the most expensive input is %.200q, want one with %q", got, want)
		}
	}
}

func TestCommandWithoutValidInputFails(t *testing.T) {
	c := &clientCommand{name: "new", syntax: parseSyntax("key [MODE mode]"), placeholders: placeholders}
	_, err := c.mostExpensive(func(in input) input {
		in.reply = resp.ErrSyntax
		return in
	})
	if err == nil {
		t.Error("the search has accepted an input with an error")
	}
}
