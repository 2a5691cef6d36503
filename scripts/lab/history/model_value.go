package history

import (
	"slices"
	"strconv"
	"strings"

	"phonond/fsm"
	"phonond/fsm/oplog"
	"phonond/redisproto/command"
	"phonond/redisproto/feature"
	"phonond/redisproto/resp"
)

// valueModel is the model of keys without a TTL. It runs the real state machine. A state is the encoding, by
// [oplog.AppendCalls], of the commands that would create the current values, so equal values are equal states
// however they were reached.
type valueModel struct {
	table fsm.Table
	m     fsm.Machine
	seq   uint64
	keys  [][]byte // the keys of the partition, sorted
	at    string   // the encoded state that the state machine currently holds
	done  map[transition]result
}

// transition is the cache key for applying an operation to a state; result is the cached reply and next state.
// A search repeats the same steps many times.
type transition struct {
	state string
	op    *Op
}

type result struct {
	reply string
	next  string
}

// The proposer id and cluster clock of the model's state machine. The clock is fixed: no key expires.
const (
	modelProposer = 1
	modelClock    = 1000
)

// valueCommands lists the commands that the model supports. Their replies are a deterministic function of the
// values. SET is supported only without a TTL.
var valueCommands = wordSet(`get set getset getdel getrange strlen append setnx setrange mget mset msetnx
	incr decr incrby decrby incrbyfloat del unlink exists touch type rename renamenx
	hget hset hmset hsetnx hmget hgetall hdel hexists hlen hkeys hvals hstrlen hincrby hincrbyfloat
	sadd srem sismember smismember scard smembers smove sinter sunion sdiff
	lpush rpush lpushx rpushx lpop rpop llen lindex lrange lset lrem ltrim linsert lpos lmove rpoplpush
	zadd zincrby zrem zscore zmscore zrank zrevrank zcard zcount zrange zrevrange zrangebyscore zpopmin zpopmax`)

// unordered maps commands whose replies have no defined order to the width of an element: 1, or 2 for pairs.
var unordered = map[string]int{
	"smembers": 1, "sinter": 1, "sunion": 1, "sdiff": 1, "hkeys": 1, "hvals": 1, "hgetall": 2,
}

func wordSet(words string) map[string]bool {
	set := map[string]bool{}
	for w := range strings.FieldsSeq(words) {
		set[w] = true
	}
	return set
}

// highestLevel returns the request that makes a new state machine behave like that of today's nodes.
func highestLevel(table fsm.Table) oplog.Request {
	call := table.Call(fsm.SetLevel, strconv.Itoa(feature.Highest))
	return oplog.Request{Kind: oplog.FromLeader, Calls: []command.Call{call}}
}

func newValueModel(table fsm.Table, keys []string) *valueModel {
	v := &valueModel{table: table, done: map[transition]result{}}
	v.m = fsm.New(fsm.Config{Group: "model", Table: table})
	v.apply(highestLevel(table))
	v.apply(oplog.Request{Kind: oplog.RegisterProposer, ProposerID: modelProposer, Node: "model"})
	for _, k := range slices.Sorted(slices.Values(keys)) {
		v.keys = append(v.keys, []byte(k))
	}
	v.at = v.state()
	return v
}

func (v *valueModel) start() any { return string(oplog.AppendCalls(nil, nil)) }

func (v *valueModel) equal(a, b any) bool { return a == b }

func (v *valueModel) step(state any, op *Op) (fits bool, next any) {
	if len(op.Watched) > 0 && op.Outcome == Answered && isNil(op.Reply) {
		return true, state // EXEC may abort spuriously, as long as it changes nothing
	}
	r := v.do(state.(string), op)
	if op.Outcome == Unknown {
		return r.next != state, r.next
	}
	return r.reply == textOf(op.Args[0], op.Reply), r.next
}

func (v *valueModel) expected(state any, op *Op) string { return v.do(state.(string), op).reply }

func (v *valueModel) describe(state any) string {
	calls, _, err := oplog.DecodeCalls([]byte(state.(string)))
	if err != nil {
		return err.Error()
	}
	var lines []string
	for _, c := range calls {
		args := make([]string, len(c.Args))
		for i, a := range c.Args {
			args[i] = string(a)
		}
		lines = append(lines, words(args))
	}
	if lines == nil {
		return "no key"
	}
	return strings.Join(lines, "; ")
}

// do executes an operation in a state.
func (v *valueModel) do(state string, op *Op) result {
	if r, ok := v.done[transition{state: state, op: op}]; ok {
		return r
	}
	v.restore(state)
	r := result{reply: v.execute(op), next: state}
	if !(commandTable{v.table}).readOnly(op) {
		r.next = v.state()
		v.at = r.next
	}
	v.done[transition{state: state, op: op}] = r
	return r
}

// execute executes an operation in the current state of the machine.
func (v *valueModel) execute(op *Op) (reply string) {
	if op.Calls == nil {
		return textOf(op.Args[0], v.command(op.Args, op.Reply))
	}
	for _, w := range op.Watched {
		if textOf(w.Args[0], v.command(w.Args, w.Reply)) != textOf(w.Args[0], w.Reply) {
			return textOf("", resp.NullArray)
		}
	}
	replies := make([]resp.Value, len(op.Calls))
	for i, args := range op.Calls {
		replies[i] = v.command(args, resp.Value{})
	}
	return textOf("", resp.List(replies...))
}

// command executes one command. observed is the reply that the client got; the model follows it where the
// command makes a random choice.
func (v *valueModel) command(args []string, observed resp.Value) resp.Value {
	if s := findScript(args); s != nil {
		keys, argv := scriptArgs(args)
		return s.do(func(args ...string) resp.Value { return v.command(args, resp.Value{}) }, keys, argv, observed)
	}
	call := callOf(args)
	if v.table.Lookup(call.Args).Has(command.ReadOnly) {
		return v.m.Read(call)
	}
	return v.run(call)[0]
}

// restore loads state into the machine.
func (v *valueModel) restore(state string) {
	if v.at == state {
		return
	}
	calls, _, err := oplog.DecodeCalls([]byte(state))
	if err != nil {
		panic(err) // cannot happen: the encoding comes from the state method
	}
	v.run(append([]command.Call{{Args: slices.Concat([][]byte{[]byte("DEL")}, v.keys)}}, calls...)...)
	v.at = state
}

// contents holds the commands that read and create a value of each type. The elements of unordered types are
// sorted in groups of width.
var contents = map[string]struct {
	read  []string // the command that reads the whole value; the key goes in read[1]
	write string
	width int
}{
	"string": {[]string{"GET", ""}, "SET", 0},
	"list":   {[]string{"LRANGE", "", "0", "-1"}, "RPUSH", 0},
	"set":    {[]string{"SMEMBERS", ""}, "SADD", 1},
	"hash":   {[]string{"HGETALL", ""}, "HSET", 2},
	"zset":   {[]string{"ZRANGE", "", "0", "-1", "WITHSCORES"}, "ZADD", 2},
	"stream": {[]string{"XRANGE", "", "-", "+"}, "", 0}, // streams have no model; see streamChecker
}

// state returns the current state of the machine.
func (v *valueModel) state() string {
	var calls []command.Call
	for _, key := range v.keys {
		kind := v.m.Read(command.Call{Args: [][]byte{[]byte("TYPE"), key}}).Str
		c, ok := contents[kind]
		if !ok {
			continue // the key does not exist
		}
		read := callOf(c.read)
		read.Args[1] = key
		elems := elements(v.m.Read(read))
		if kind == "zset" { // ZADD takes the score first
			for i := 0; i < len(elems); i += 2 {
				elems[i], elems[i+1] = elems[i+1], elems[i]
			}
		}
		elems = sorted(elems, c.width)
		write := callOf(append([]string{c.write, ""}, elems...))
		write.Args[1] = key
		calls = append(calls, write)
	}
	return string(oplog.AppendCalls(nil, calls))
}

// run applies calls to the state machine as one log entry.
func (v *valueModel) run(calls ...command.Call) []resp.Value {
	v.seq++
	out := v.apply(oplog.Request{Kind: oplog.Run, ProposerID: modelProposer, Seq: v.seq, Acked: v.seq, Calls: calls})
	return out[0].Replies
}

func (v *valueModel) apply(r oplog.Request) []fsm.Outcome {
	out, err := v.m.Apply(v.m.Index()+1, 1, &oplog.Entry{
		Epoch:    v.m.Epoch(),
		Term:     1,
		Stamp:    modelClock,
		Wall:     modelClock,
		Requests: []oplog.Request{r},
	})
	if err != nil || out[0].Status != fsm.Applied {
		panic("history: the model's state machine rejected an entry")
	}
	return out
}

func callOf(args []string) command.Call {
	c := command.Call{Args: make([][]byte, len(args))}
	for i, a := range args {
		c.Args[i] = []byte(a)
	}
	return c
}

// elements returns the strings in the reply to a read.
func elements(v resp.Value) []string {
	if v.Kind == resp.Bulk {
		return []string{v.Str}
	}
	elems := make([]string, len(v.Elems))
	for i, e := range v.Elems {
		elems[i] = e.Str
	}
	return elems
}

// sorted sorts elements in groups of width; 0 leaves them as they are.
func sorted(elems []string, width int) []string {
	if width == 0 {
		return elems
	}
	rows := slices.Collect(slices.Chunk(elems, width))
	slices.SortFunc(rows, slices.Compare[[]string])
	return slices.Concat(rows...)
}
