package system

import (
	"bytes"
	"errors"
	"flag"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"phonond/fsm"
	"phonond/redisproto/command"
	"phonond/redisproto/feature"
)

var record = flag.Bool("record", false, "add the commands of an unreleased feature level to "+commandsFile)

const commandsFile = "testdata/commands.txt"

// released is the content of commandsFile.
type released struct {
	last   int               // the highest released feature level
	lines  map[string]string // the latest line of each command
	levels map[string]int    // the first level that has a command ("set"), or its arity or option ("set -3", "set NX")
}

func readReleased(t *testing.T) released {
	text, err := os.ReadFile(commandsFile)
	if err != nil {
		t.Fatal(err)
	}
	r := released{lines: map[string]string{}, levels: map[string]int{}}
	for line := range strings.Lines(string(text)) {
		switch words := strings.Fields(line); words[0] {
		case "#":
		case "level":
			r.last, _ = strconv.Atoi(words[1])
		default:
			r.lines[words[0]] = strings.TrimSpace(line)
			for _, word := range append(words[1:], "") {
				if key := strings.TrimSpace(words[0] + " " + word); r.levels[key] == 0 {
					r.levels[key] = r.last
				}
			}
		}
	}
	return r
}

// level returns the feature level from which all nodes of a cluster know a key of r.levels.
func (r released) level(key string) int {
	if level, ok := r.levels[key]; ok {
		return max(level, feature.Lowest)
	}
	return r.last + 1
}

var keyword = regexp.MustCompile(`\b[A-Z][A-Z0-9_-]*\b`)

func options(s *command.Spec) []string {
	return slices.Compact(slices.Sorted(slices.Values(keyword.FindAllString(s.Syntax, -1))))
}

// shortestCall returns the fewest arguments that s accepts, followed by more.
func shortestCall(s *command.Spec, more ...string) [][]byte {
	words := strings.Split(s.Name, "|")
	words = append(words, slices.Repeat([]string{"1"}, max(s.Arity, -s.Arity)-len(words))...)
	return bytes.Fields([]byte(strings.Join(append(words, more...), " ")))
}

// checkGate returns an error if a call of s could reach the log of a node that does not know its command or options.
func (r released) checkGate(s *command.Spec) error {
	need, gate := r.level(s.Name), s.Level(shortestCall(s))
	switch {
	case gate > feature.Highest:
		return fmt.Errorf("no cluster can reach its level %d: declare it in package feature", gate)
	case s.Has(command.Internal) && r.lines[s.Name] != "": // the node that sends it checks the level
		return nil
	case s.Scripting == command.RunFunction: // only its effects are logged
		return nil
	case need > feature.Lowest && gate < need && s.Has(command.Internal):
		return fmt.Errorf("nodes below feature level %d halt on it: declare its CallLevel, and send it only if the "+
			"cluster supports that level, which nothing checks for an internal command", need)
	case need > feature.Lowest && gate < need:
		return fmt.Errorf("nodes below feature level %d halt on it, even if it is a read: declare its CallLevel", need)
	case r.level(fmt.Sprint(s.Name, " ", s.Arity)) > need:
		return errors.New("older nodes have another arity, so they would reply differently and diverge: add a new command instead")
	}
	for _, option := range options(s) {
		optionNeeds := r.level(s.Name + " " + option)
		gated := func(args [][]byte) bool {
			if s.Has(command.Write) && (s.Rewrite == nil || r.level(strings.ToLower(string(s.Rewrite(args)[0]))) < optionNeeds) {
				return false
			}
			return s.Level(args) >= optionNeeds
		}
		if optionNeeds > need && !gated(shortestCall(s, option)) && !gated(shortestCall(s, option, "1")) {
			return fmt.Errorf("nodes below feature level %d reject its option %s, and would diverge: return that level for such "+
				"calls from its CallLevel, and if it writes, map them to a new internal command with its Rewrite",
				optionNeeds, option)
		}
	}
	return nil
}

// A replica halts on a logged command that it does not know. Reads are logged too, in a transaction or after a write
// in a pipeline.
func TestCommandsThatOlderNodesLackAreGated(t *testing.T) {
	r := readReleased(t)
	var added []string
	for _, s := range slices.Concat(fsm.DataCommands().Specs(), Commands().Specs()) {
		specs := s.Subcommands
		if len(specs) == 0 {
			specs = []*command.Spec{s}
		}
		for _, s := range specs {
			if err := r.checkGate(s); err != nil {
				t.Errorf(`%s: %v. See "Add a command" in docs/develop/recipes.md`, strings.ToUpper(s.Name), err)
			}
			if line := strings.Join(append([]string{s.Name, strconv.Itoa(s.Arity)}, options(s)...), " "); line != r.lines[s.Name] {
				added = append(added, line+"\n")
			}
		}
	}
	if *record && !t.Failed() && feature.Highest > r.last {
		text, _ := os.ReadFile(commandsFile) // readReleased has checked it
		text = fmt.Appendf(text, "level %d\n%s", feature.Highest, strings.Join(slices.Compact(slices.Sorted(slices.Values(added))), ""))
		if err := os.WriteFile(commandsFile, text, 0o644); err != nil {
			t.Fatal(err)
		}
	}
}

// A replica would halt on a stored entry with a command that has been removed.
func TestEveryReleasedCommandIsStillKnown(t *testing.T) {
	for name := range readReleased(t).lines {
		args := bytes.Split([]byte(name), []byte("|"))
		if fsm.DataCommands().Lookup(args) == nil && Commands().Lookup(args) == nil {
			t.Errorf("%s is missing", name)
		}
	}
}

func TestGateCheckFindsEachMistake(t *testing.T) {
	r := readReleased(t)
	r.last = feature.Highest - 1 // as if the highest level were unreleased
	at := func(level int) func([][]byte) int { return func([][]byte) int { return level } }
	rename := func([][]byte) [][]byte { return [][]byte{[]byte("incr.twice")} }
	const write, twice = command.Write, "[TWICE]"
	for name, tt := range map[string]struct {
		spec command.Spec
		want string
	}{
		"gated write":       {command.Spec{Name: "new", Arity: 2, Flags: write, CallLevel: at(feature.Highest)}, "<nil>"},
		"ungated write":     {command.Spec{Name: "new", Arity: 2, Flags: write}, "halt on it"},
		"ungated read":      {command.Spec{Name: "new", Arity: 2}, "halt on it"},
		"subcommand":        {command.Spec{Name: "script|new", Arity: 2}, "halt on it"},
		"internal command":  {command.Spec{Name: "new", Arity: 2, Flags: write | command.Internal}, "send it only if"},
		"released level":    {command.Spec{Name: "new", Arity: 2, CallLevel: at(feature.Lowest)}, "halt on it"},
		"unreachable level": {command.Spec{Name: "new", Arity: 2, CallLevel: at(feature.Highest + 1)}, "declare it in package feature"},
		"released command":  {command.Spec{Name: "xlen", Arity: 2}, "<nil>"},
		"other arity":       {command.Spec{Name: "incr", Arity: -2}, "another arity"},
		"ungated option":    {command.Spec{Name: "set", Arity: -3, Flags: write, Syntax: twice, Rewrite: rename}, "option TWICE"},
		"logged option": {
			command.Spec{Name: "set", Arity: -3, Flags: write, Syntax: twice, CallLevel: at(feature.Highest)},
			"option TWICE",
		},
		"gated option": {
			command.Spec{Name: "set", Arity: -3, Flags: write, Syntax: twice, CallLevel: at(feature.Highest), Rewrite: rename}, "<nil>",
		},
	} {
		if err := r.checkGate(&tt.spec); !strings.Contains(fmt.Sprint(err), tt.want) {
			t.Errorf("%s: %v, want %q", name, err, tt.want)
		}
	}
}
