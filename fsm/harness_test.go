package fsm

import (
	"fmt"
	"strconv"
	"strings"
	"testing"

	"phonond/fsm/oplog"
	"phonond/redisproto/command"
	"phonond/redisproto/feature"
	"phonond/redisproto/resp"
	"phonond/redisproto/respcodec"
)

// testConfig returns the configuration of the machines in these tests.
func testConfig() Config {
	return Config{Group: "eu", Seed: [2]uint64{0x0123456789abcdef, 0xfedcba9876543210}, Table: DataCommands()}
}

const (
	testProposer = 7
	testWall     = 1_700_000_000_000 // initial wall time of the test machines, Unix ms
)

// harness applies commands to a machine as a leader would, one command per entry.
type harness struct {
	t         testing.TB
	m         *machine
	seq       uint64
	clock     int64
	allowance oplog.Allowance
	checked   bool // also run reads through the log, and compare the replies
}

// newHarness returns a group at the highest feature level.
func newHarness(t testing.TB) *harness { return harnessAtLevel(t, feature.Highest) }

// unlogged is the level of a log without [SetLevel], as releases up to 0.3.0 wrote it.
const unlogged = 0

// harnessAtLevel returns a group that replays the entries of the release with the given feature level.
func harnessAtLevel(t testing.TB, level int) *harness {
	return harnessWith(t, testConfig(), level, 1000)
}

func harnessWith(t testing.TB, cfg Config, level int, clock int64) *harness {
	r := &harness{t: t, m: newMachine(cfg), clock: clock}
	r.setLevel(level)
	r.apply(oplog.Request{Kind: oplog.RegisterProposer, ProposerID: testProposer, Node: "n1"})
	return r
}

// setLevel puts the group at a feature level. It logs no entry, so that indexes and tokens are the same at all levels.
func (r *harness) setLevel(level int) { r.m.level, r.allowance = level, ampleAllowance(level) }

// ampleAllowance returns what a leader with plenty of memory puts into the entries of a feature level.
func ampleAllowance(level int) oplog.Allowance {
	if level < feature.Allowances {
		return oplog.Allowance{}
	}
	return oplog.Allowance{Limit: 1 << 40, Room: 1 << 40, Reserve: 1 << 30}
}

// levelRequest returns the request with which a leader logs a feature level.
func levelRequest(level int) oplog.Request {
	return oplog.Request{Kind: oplog.FromLeader, Calls: Call(SetLevel, strconv.Itoa(level))}
}

func (r *harness) entry(reqs ...oplog.Request) *oplog.Entry {
	return &oplog.Entry{Epoch: r.m.Epoch(), Term: 1, Stamp: r.clock, Wall: testWall + r.clock, Allowance: r.allowance, Requests: reqs}
}

func (r *harness) apply(reqs ...oplog.Request) []Outcome {
	r.t.Helper()
	out, err := r.m.Apply(r.m.Index()+1, 1, r.entry(reqs...))
	if err != nil {
		r.t.Fatal(err)
	}
	return out
}

// run applies calls as one request and returns the replies.
func (r *harness) run(calls ...command.Call) []resp.Value {
	r.t.Helper()
	r.seq++
	out := r.apply(oplog.Request{Kind: oplog.Run, ProposerID: testProposer, Seq: r.seq, Acked: r.seq, Calls: calls})
	if out[0].Status != Applied {
		r.t.Fatalf("%v: status %d, want Applied", calls, out[0].Status)
	}
	return out[0].Replies
}

func callOf(db int, args ...string) command.Call {
	c := command.Call{DB: db}
	for _, a := range args {
		c.Args = append(c.Args, []byte(a))
	}
	return c
}

// do executes a command in database 0 and returns the reply that a server would send.
func (r *harness) do(args ...string) resp.Value { r.t.Helper(); return r.call(callOf(0, args...)) }

func (r *harness) call(c command.Call) resp.Value {
	r.t.Helper()
	cmd := r.m.table.lookup(c.Args)
	switch {
	case cmd == nil:
		return r.unknown(c)
	case !cmd.ArityOK(len(c.Args)):
		return resp.ErrArity(cmd.Name)
	}
	if r.m.level >= feature.Lowest {
		c.Args = loggedArgs(&cmd.Spec, c.Args)
		cmd = r.m.table.lookup(c.Args)
	}
	switch {
	case cmd.Read != nil && r.checked && !nondeterministic[cmd.Name]:
		reply := r.m.Read(c)
		if logged := r.run(c)[0]; !equal(logged, reply) {
			r.t.Fatalf("%s: Read replied %v, but the logged call %v", printable(c.Args), reply, logged)
		}
		return reply
	case cmd.Read != nil:
		return r.m.Read(c)
	}
	fast, ok := r.m.NoOp(c)
	before := r.m.version
	reply := r.run(c)[0]
	if ok && (!equal(fast, reply) || r.m.version != before) {
		r.t.Fatalf("%s: NoOp replied %v, but the logged call replied %v or changed the state", printable(c.Args), fast, reply)
	}
	return reply
}

// loggedArgs returns a call as a node passes it on, if its client may read all keys.
func loggedArgs(spec *command.Spec, args [][]byte) [][]byte {
	if spec.Rewrite != nil {
		args = spec.Rewrite(args)
	}
	if spec.Strict != nil && spec.Strict(true) != "" {
		args = append([][]byte{[]byte(spec.Strict(true))}, args[1:]...)
	}
	return args
}

// unknown returns the server's reply to a command that is not in the table.
func (r *harness) unknown(c command.Call) resp.Value {
	name := strings.ToLower(string(c.Args[0]))
	switch {
	case r.m.table.byName[name] == nil:
		return resp.Err("ERR unknown command '" + string(c.Args[0]) + "'")
	case len(c.Args) == 1:
		return resp.ErrArity(name)
	}
	return resp.Err("ERR unknown subcommand '" + string(c.Args[1]) + "'. Try " + strings.ToUpper(name) + " HELP.")
}

// nondeterministic lists the commands whose logged replies may differ from those of Read and NoOp, because they
// are random or depend on unreplicated state.
var nondeterministic = map[string]bool{
	"object|encoding": true,
	"randomkey":       true,
	"srandmember":     true,
	"hrandfield":      true,
	"zrandmember":     true,
}

func equal(a, b resp.Value) bool {
	return string(a.AppendBinary(nil)) == string(b.AppendBinary(nil))
}

func wantReply(t testing.TB, got, want resp.Value) {
	t.Helper()
	if !equal(got, want) {
		t.Fatalf("got %s, want %s", show(got), show(want))
	}
}

func show(v resp.Value) string { return fmt.Sprintf("%q", respcodec.AppendReply(nil, v, 3)) }
