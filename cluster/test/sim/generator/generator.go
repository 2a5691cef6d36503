// Package generator derives a workload from the command table: any command, on a few shared keys, alone or mixed with
// others in a pipeline, a transaction or a script. Package witness checks the replies. Each seed leaves some commands and
// options out, and favours others (swarm testing).
package generator

import (
	"cmp"
	"crypto/sha1"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"phonond/cluster/test/sim/witness"
	"phonond/fsm"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
	"phonond/scripts/lab/history/suite"
)

// Tags are the hash tags of the keys, which are in the databases 1 and 2.
var Tags = []string{"mix:a", "mix:b"}

// Channel is where scripts publish.
const Channel = "mix"

// interpreter runs the commands in ARGV, and returns all replies. Each command follows its length, and ? stands for the
// previous reply. A length of 0 loops for ever.
const interpreter = `local r, i = {}, 2
while ARGV[i] do
	local args = {unpack(ARGV, i+1, i+ARGV[i])}
	while #args == 0 do end
	for j, a in ipairs(args) do if a == '?' then args[j] = type(r[#r]) == 'table' and #r[#r] or tostring(r[#r]) end end
	r[#r+1], i = redis.pcall(unpack(args)), i+#args+1
end
return r`

// Eval returns the call of a script that declares a key, runs commands, and returns their replies.
func Eval(key string, commands ...[]string) []string {
	call := []string{"EVAL", interpreter, "1", key, "0"}
	for _, args := range commands {
		call = append(append(call, strconv.Itoa(len(args))), args...)
	}
	return call
}

// Library must be loaded before the clients start.
const Library = "#!lua name=mix\nlocal function run(KEYS, ARGV) " + interpreter + ` end
redis.register_function('fcall', run)
redis.register_function{function_name='fcall_ro', callback=run, flags={'no-writes'}}`

// texts holds the interpreter, the built-in lock scripts, and scripts that are equivalent to those.
var texts = append([]string{interpreter}, fsm.LockScripts()...)

// Scripts is the value for [witness.Config.Scripts].
var Scripts = map[string]string{"fcall": interpreter, "fcall_ro": interpreter}

func init() {
	for _, text := range fsm.LockScripts() {
		texts = append(texts, text+" ", strings.Replace(text, "call('get'", "pcall('get'", 1))
	}
	for _, text := range texts {
		Scripts[shaOf(text)] = text
	}
}

func shaOf(text string) string { return fmt.Sprintf("%x", sha1.Sum([]byte(text))) }

// nodeCommands are those that a node puts together from internal commands. The witness sees only what they log.
var nodeCommands = []string{
	"session.open milliseconds [ID text] [NAME text] [META text] [CONN [GRACE milliseconds]]",
	"session.keepalive id",
	"session.open milliseconds [ID text]",
	"session.keepalive id [CONN]",
	"session.close id",
	"session.info id",
	"session.list [COUNT count] [HOLDER name]",
	"lock.stats",
	"lock.deadlocks",
	"lock.top [COUNT count] [BY (HELD|WAITED|WANTED) [CLIENT text|HOLDER owner] [KEY key] [CLIENTS count]]",
	"events key|pattern FROM cursor [COUNT count] [BLOCK ms]",
	"function (STATS|KILL)",
	"phonon.place LIST",
	"info KEYSPACE",
	"cluster SHARDS",
}

// Generator holds what the clients of one run share.
type Generator struct {
	seed    uint64
	specs   []*command.Spec
	weights []float64
	keys    int // per type, tag and database
	owners  int64

	mu      sync.Mutex
	serial  int
	learned map[string][]string // the latest tokens and ids in replies, by key or command
}

// New returns the generator of a seed. If shared is set, it leaves database 0 alone.
func New(seed uint64, shared bool) *Generator {
	exempt := map[string]bool{"flushall": shared, "pfselftest": true} // the latter computes for seconds, and reads no state
	rng := suite.Rand(seed, "generator")
	g := &Generator{
		seed:    seed,
		keys:    pick(rng, []int{1, 1, 2, 4}),
		owners:  2 << rng.IntN(6),
		learned: map[string][]string{},
	}
	sizes := map[string]float64{}
	for _, top := range fsm.DataCommands().Specs() {
		for _, s := range append([]*command.Spec{top}, top.Subcommands...) {
			if len(s.Subcommands) == 0 && !s.Has(command.Internal) && !exempt[s.Name] {
				g.specs, sizes[kindOf(s)] = append(g.specs, s), sizes[kindOf(s)]+1
			}
		}
	}
	// With a high focus, nearly all calls use a few commands of one kind.
	kindFocus := pick(rng, []float64{2, 8, 30, 200})
	commandFocus := pick(rng, []float64{1, 4, 10})
	top := slices.MaxFunc(g.specs, func(a, b *command.Spec) int {
		return cmp.Compare(g.share("kind "+kindOf(a)), g.share("kind "+kindOf(b)))
	})
	for _, s := range g.specs {
		kind := g.share("kind " + kindOf(s))
		if s.Group == "generic" { // these go with every kind
			kind = g.share("kind " + kindOf(top))
		}
		weight := math.Exp(kindFocus*kind+commandFocus*g.share(s.Name)) / (10 + sizes[kindOf(s)])
		switch {
		case s.Scatter == command.AllGroups: // these undo or stop the work of the others
			weight /= 5
		case s.Has(command.Blocking), s.Has(command.DenyOOM): // most other commands need these to have an effect
			weight *= 4
		}
		g.weights = append(g.weights, weight)
	}
	return g
}

// share returns how much the seed favours a feature, from 0 to 1. One seed in five turns it off.
func (g *Generator) share(feature string) float64 {
	return max(0, 1.25*suite.Rand(g.seed, feature).Float64()-0.25)
}

// Client generates the commands of one client.
type Client struct {
	*Generator
	rng          *rand.Rand
	tag, lastKey string
	reader       bool // the connection hardly writes, so that replicas serve it
}

// Client returns a client that draws from rng.
func (g *Generator) Client(rng *rand.Rand) *Client { return &Client{Generator: g, rng: rng} }

func pick[T any](rng *rand.Rand, list []T) T { return list[rng.IntN(len(list))] }

// sometimes returns true with the seed's probability for a feature, which is at most limit.
func (c *Client) sometimes(feature string, limit float64) bool {
	return c.rng.Float64() < limit*c.share(feature)
}

func typed(s *command.Spec) bool { return s.Group != "generic" }

// command picks one of the allowed commands, by weight.
func (c *Client) command(allowed func(*command.Spec) bool) (spec *command.Spec) {
	sum := 0.0
	for i, s := range c.specs {
		if allowed(s) {
			sum += c.weights[i]
			if c.rng.Float64()*sum <= c.weights[i] {
				spec = s
			}
		}
	}
	return spec
}

// call returns a random call of a command.
func (c *Client) call(spec *command.Spec) []string {
	if !spec.RunsScript() {
		return c.expand(spec)
	}
	readOnly := spec.Has(command.ReadOnlyScript)
	c.serial++
	text := interpreter
	keys := []string{c.key(c.command(typed))}
	argv := []string{strconv.Itoa(c.serial)}
	if !readOnly && spec.Scripting != command.RunFunction && c.sometimes("lock scripts", 0.5) {
		text, argv = pick(c.rng, texts[1:]), []string{c.argument(spec, "owner"), c.argument(spec, "ms"), c.argument(spec, "bit")}
	}
	for n := c.rng.IntN(5); n >= 0 && text == interpreter; n-- {
		inner := c.command(func(s *command.Spec) bool {
			return !s.Has(command.NoScript) && !(readOnly && s.Has(command.Write))
		})
		args := c.expand(inner)
		switch {
		case slices.Contains(args, "BLOCK"), !inner.ArityOK(len(args)):
			continue
		case !readOnly && c.sometimes("messages", 0.3):
			args = []string{"publish", Channel, fmt.Sprint(argv[0], "-", n)}
		case c.sometimes("endless scripts", 0.005):
			args = nil
		case inner.Has(command.DenyOOM) && inner.LastKey == 1 && len(args) == 3 && c.sometimes("data flow", 1):
			args[2] = "?"
		}
		argv = append(append(argv, strconv.Itoa(len(args))), args...)
	}
	name := map[command.Scripting]string{command.RunText: text, command.RunSHA: shaOf(text), command.RunFunction: spec.Name}[spec.Scripting]
	return slices.Concat([]string{spec.Name, name, strconv.Itoa(len(keys))}, keys, argv)
}

// Connect sets the options of a new connection.
func (c *Client) Connect(conn *witness.Client) error {
	conn.DB, conn.Rand, conn.ReadOnly = 1, c.rng, c.sometimes("READONLY", 0.5)
	if c.sometimes("two databases", 0.3) {
		conn.DB = 2
	}
	c.reader = c.sometimes("readers", 0.2) || conn.ReadOnly && c.rng.IntN(4) > 0
	_, err := conn.Pipe([][]string{
		{"SELECT", strconv.Itoa(conn.DB)},
		{map[bool]string{true: "READONLY", false: "READWRITE"}[conn.ReadOnly]},
	})
	return err
}

// Step sends a command, a pipeline or a transaction. After an error, the connection must be closed.
func (c *Client) Step(conn *witness.Client, hangUp func()) (err error) {
	if c.sometimes("disconnects", 0.05) {
		defer time.AfterFunc(time.Microsecond<<c.rng.IntN(21), hangUp).Stop()
	}
	var replies []resp.Value
	switch commands, watched, exec := c.Draw(); {
	case fsm.Call(commands[0]...)[0].Spec == nil:
		replies, err = conn.Pipe(commands)
		c.Learn(commands, replies)
	case exec:
		replies, err = conn.Transaction(watched, func() {
			time.Sleep(time.Duration(len(watched)) * time.Microsecond << c.rng.IntN(19))
		}, commands)
		c.Learn(commands, replies)
	default:
		commands, replies, err = conn.Pipeline(commands)
		c.Learn(commands, replies)
	}
	return err
}

// Draw returns the commands of one step: a pipeline, or if exec is set, a transaction.
func (c *Client) Draw() (commands [][]string, watched []string, exec bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.tag = Tags[0]
	if c.sometimes("second tag", 0.6) {
		c.tag = Tags[1]
	}
	if c.reader && !c.sometimes("writing readers", 0.2) {
		return [][]string{c.call(c.command(func(s *command.Spec) bool {
			return s.Flags&(command.Write|command.Clock|command.Blocking) == 0 && s.HasKeys()
		}))}, nil, false
	} else if id := c.recall("session.open"); c.sometimes("reopened sessions", 0.05) { // other nodes still know the earlier one
		name, _, _ := strings.Cut(id, "@")
		return [][]string{{"session.close", id}, {"session.open", "8000", "ID", name}}, nil, false
	} else if c.rng.IntN(20) == 0 || c.sometimes("sessions", 0.1) {
		name, syntax, _ := strings.Cut(nodeCommands[c.rng.IntN(1+c.rng.IntN(len(nodeCommands)))], " ")
		return [][]string{c.expand(&command.Spec{Name: name, Syntax: syntax, Group: "session"})}, nil, false
	}
	exec = c.sometimes("transactions", 0.5)
	for len(commands) == 0 || len(commands) < 12 && (c.sometimes("pipelines", 0.8) || exec && c.rng.IntN(2) == 0) {
		spec := c.command(func(s *command.Spec) bool { return !exec || !s.Has(command.NoMulti) })
		if c.sometimes("scripts", 0.7) {
			spec = fsm.Call(pick(c.rng, []string{"eval", "eval", "eval", "evalsha", "evalsha", "fcall", "eval_ro"}))[0].Spec
		}
		commands = append(commands, c.call(spec))
		if c.rng.IntN(2) == 0 { // the transaction need not use a watched key
			c.key(c.command(typed))
		}
		if exec && strings.Contains(c.lastKey, c.tag) && c.sometimes("WATCH", 0.6) {
			watched = append(watched, c.lastKey)
		}
	}
	return commands, watched, exec
}

// Learn remembers the values in replies that later commands can use.
func (g *Generator) Learn(commands [][]string, replies []resp.Value) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for i, reply := range replies {
		name := strings.ToLower(commands[i][0])
		if reply.Kind == resp.Bulk && (name == "dump" || name == "session.open") {
			g.learned[name] = append(g.learned[name], reply.Str)
		}
		for _, key := range commands[i][1:min(3, len(commands[i]))] {
			for _, v := range reply.Elems {
				if v.Int >= 1<<48 { // a fencing token or a generation
					g.learned[key] = append(g.learned[key], fmt.Sprint(v.Int))
				}
			}
			if name == "xadd" && reply.Kind == resp.Bulk {
				g.learned[key] = append(g.learned[key], reply.Str)
			}
		}
	}
}

// recall returns a learned value, usually the latest.
func (c *Client) recall(name string) string {
	if list := c.learned[name]; len(list) > 0 {
		return list[len(list)-1-c.rng.IntN(1+c.rng.IntN(min(4, len(list))))]
	}
	return "1"
}
