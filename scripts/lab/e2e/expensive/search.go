package expensive

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"runtime"
	"slices"
	"strings"
	"time"

	"phonond/fsm"
	"phonond/fsm/lineage"
	"phonond/redisproto/command"
	"phonond/redisproto/feature"
	"phonond/redisproto/resp"
)

// maxInputBytes is the size of the largest input that counts as small.
const maxInputBytes = 16 << 10

// maxPlainBytes is the cost on the small fixtures above which an input counts as oversized. It admits the longest
// string.
const maxPlainBytes = 40 << 20

// input is a call of a command, with what it was measured to do.
type input struct {
	command   *clientCommand
	args      []string // may contain variables
	oversized bool     // a node may refuse it for its size
	reply     resp.Value
	cost      int64 // the bytes that it allocates, stores and replies with
	handled   int64 // the bytes that it replies with, stores or frees
	took      time.Duration
	writes    bool     // it may change the fixtures that it names
	consumes  []string // those among [values] that it does change
}

func (in input) String() string {
	return fmt.Sprintf("%.100s", strings.Join(in.args, " "))
}

// beats reports whether in is clearly more expensive than other. An input with an error is the cheapest.
func (in input) beats(other input) bool {
	const noise = 2 << 10
	if ours, theirs := in.command.accepted(in.reply), in.command.accepted(other.reply); ours != theirs {
		return ours
	}
	return in.command.accepted(in.reply) && in.cost > other.cost+other.cost/8+noise
}

// measureFunc runs an input on the fixtures, and completes it. It leaves the fixtures as they were.
type measureFunc func(in input) input

// search looks for the most expensive input of a command, by changing one decision at a time.
type search struct {
	command   *clientCommand
	measure   measureFunc
	oversized bool

	best    input
	choices choices // those of best
	tried   map[string]bool
}

// mostExpensive returns the command's most expensive input without oversized arguments. If one with them is much more
// expensive, it returns that too.
func (c *clientCommand) mostExpensive(measure measureFunc) ([]input, error) {
	s, err := c.search(measure)
	if err != nil {
		return nil, err
	}
	plain := s.best
	s.oversized = true
	s.climb()
	if s.best.cost > 2*plain.cost {
		return []input{plain, s.best}, nil
	}
	return []input{plain}, nil
}

// search finds the command's most expensive input without oversized arguments.
func (c *clientCommand) search(measure measureFunc) (*search, error) {
	s := &search{command: c, measure: measure, choices: choices{}, tried: map[string]bool{}}
	s.best = input{command: c, reply: resp.Err("none is small enough")}
	s.try(choices{})
	s.climb()
	// Some arguments are valid only in combination, which changing one at a time does not find.
	random := rand.New(rand.NewPCG(1, 1))
	for i := 0; i < 200 && !c.accepted(s.best.reply); i++ {
		s.try(s.randomChoices(random))
		s.climb()
	}
	if !c.accepted(s.best.reply) {
		return s, fmt.Errorf("no input of %s passes its argument checks: %q gets %q; add values for its placeholders",
			c.name, s.best, s.best.reply.Str)
	}
	return s, nil
}

// try measures an input unless it has been tried, and reports whether it is the best so far.
func (s *search) try(ch choices) (better bool) {
	args, _ := s.command.expand(ch, s.oversized)
	text := strings.Join(args, " ")
	if s.tried[text] || len(text) > maxInputBytes {
		return false
	}
	s.tried[text] = true
	in := s.measure(input{command: s.command, args: args, oversized: s.oversized})
	if !s.oversized && in.cost > maxPlainBytes {
		delete(s.tried, text)
		return false
	}
	if better = s.best.args == nil || in.beats(s.best); better {
		s.best, s.choices = in, ch
	}
	return better
}

// climb changes single decisions, until none makes the best input more expensive.
func (s *search) climb() {
	for s.vary(s.choices, nil) {
	}
}

// vary tries every change of a decision that is not among the known ones, and reports whether one was better. If a
// change adds an option to the input, it also varies that option's arguments.
func (s *search) vary(base choices, known []decision) (better bool) {
	_, decisions := s.command.expand(base, s.oversized)
	for _, d := range slices.Backward(decisions) { // keys last, because the options decide which one is best
		if slices.Contains(known, d) {
			continue
		}
		for option := range d.options {
			if option == base[d.name] {
				continue
			}
			ch := maps.Clone(base)
			ch[d.name] = option
			improved := s.try(ch)
			if s.vary(ch, slices.Concat(known, decisions)) || improved {
				base, better = s.choices, true
			}
		}
	}
	return better
}

func (s *search) randomChoices(random *rand.Rand) choices {
	ch := choices{}
	for {
		_, decisions := s.command.expand(ch, s.oversized)
		i := slices.IndexFunc(decisions, func(d decision) bool { _, made := ch[d.name]; return !made })
		if i < 0 {
			return ch
		}
		ch[decisions[i].name] = random.IntN(decisions[i].options)
	}
}

// model is a state machine in this process with the fixtures. It has no limit on memory, and each input runs on a copy.
type model struct {
	state fsm.Fork
	vars  variables
}

var table = fsm.DataCommands()

// inModel reports whether the state machine executes a command as a client sends it.
func (c *clientCommand) inModel() bool {
	spec := table.Lookup(byteArgs(strings.Split(c.name, "|")))
	return spec != nil && spec.Name == c.name && !spec.Has(command.Internal) && c.group != "scripting"
}

func byteArgs(args []string) (b [][]byte) {
	for _, arg := range args {
		b = append(b, []byte(arg))
	}
	return b
}

func newModel(size scale) (*model, error) {
	state := fsm.New(fsm.Config{Group: region, Table: table}).Fork(1, time.Now().UnixMilli())
	s := store{
		scale: size,
		pipe: func(commands [][]string) (replies []resp.Value, _ error) {
			for _, args := range commands {
				replies = append(replies, state.Try(table.Call(args...)))
			}
			return replies, nil
		},
		openSession: func(name string) []string {
			return []string{"SESSION.PUT", name + "@" + region, hour, "", "", "", "", "0"}
		},
	}
	s.do(fsm.SetLevel, fmt.Sprint(feature.Highest))
	err := s.build()
	return &model{state: state, vars: s.vars}, err
}

// measure is a [measureFunc]. Nothing else in the process may allocate much meanwhile.
func (m *model) measure(in input) input {
	state, call := m.state.Copy(), table.Call(m.vars.resolve(in.args, 0)...)
	if call.Spec.Has(command.Lineage) { // as a node does
		call.Args = append(call.Args, []byte(lineage.Cluster{ID: lineage.Dev, Lineage: lineage.Dev}.String()))
	}
	before, began := allocated(), time.Now()
	reply := state.Try(call)
	in.took = time.Since(began)
	growth := state.Bytes() - m.state.Bytes()
	in.cost = allocated() - before + reply.Size() + max(growth, 0)
	in.handled = reply.Size() + max(growth, -growth)
	in.reply = resp.Value{Kind: reply.Kind}
	if reply.IsError() {
		in.reply = reply
	}
	in.writes = state.Wrote(m.state.StateVersion())
	in.consumes = nil
	for _, key := range slices.Sorted(maps.Keys(values)) {
		if state.Version(0, []byte(key)) != m.state.Version(0, []byte(key)) {
			in.consumes = append(in.consumes, key)
		}
	}
	return in
}

// allocated returns the bytes that the process has allocated so far.
func allocated() int64 {
	var stats runtime.MemStats
	runtime.ReadMemStats(&stats) // unlike package metrics, it counts every small object at once
	return int64(stats.TotalAlloc)
}
