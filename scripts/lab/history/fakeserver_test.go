package history

import (
	"context"
	"errors"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"phonond/fsm"
	"phonond/fsm/lua"
	"phonond/fsm/oplog"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
	"phonond/scripts/harness/virtualtime"
)

// defect is a bug that the fake server exhibits at random.
type defect string

const (
	none          defect = ""
	losesWrite    defect = "an acknowledged write is lost"
	appliesTwice  defect = "a write is applied twice"
	readsStale    defect = "a read is stale"
	liesRefused   defect = "a rejected write is applied"
	liesUnknown   defect = "a write of unknown outcome is applied twice"
	tearsMSET     defect = "one half of an MSET is lost"
	expiresEarly  defect = "the server's clock runs fast"
	crossesReply  defect = "a pipeline's replies are reordered"
	swapsPipeline defect = "a pipeline executes out of order"
	ignoresWatch  defect = "EXEC ignores WATCH"
	halfExec      defect = "half of a transaction is lost"
	splitScript   defect = "a script is not atomic"
)

// server is a fake server: one state machine behind a mutex, and a slow network that loses requests and
// replies.
type server struct {
	defect defect
	rng    *rand.Rand
	start  time.Time

	mu    sync.Mutex
	table fsm.Table
	m     fsm.Machine
	log   []oplog.Entry
	late  sync.WaitGroup
	lua   *lua.Engine
}

var errReset = errors.New("connection reset by peer")

func newServer(seed uint64, d defect) *server {
	s := &server{
		defect: d,
		rng:    rand.New(rand.NewPCG(seed, 99)),
		start:  time.Now(),
		table:  fsm.DataCommands(),
		lua:    lua.New(lua.Limits{}),
	}
	s.rebuild(nil)
	s.apply(highestLevel(s.table))
	s.apply(oplog.Request{Kind: oplog.RegisterProposer, ProposerID: 1, Node: "n"})
	for _, args := range Setup() {
		s.run(args)
	}
	return s
}

// rebuild replays log into a new state machine.
func (s *server) rebuild(log []oplog.Entry) {
	s.m, s.log = fsm.New(fsm.Config{Group: "g", Table: s.table}), nil
	for _, e := range log {
		s.append(e)
	}
}

func (s *server) append(e oplog.Entry) []fsm.Outcome {
	s.log = append(s.log, e)
	out, err := s.m.Apply(uint64(len(s.log)), 1, &e)
	if err != nil {
		panic(err)
	}
	return out
}

func (s *server) apply(r oplog.Request) []fsm.Outcome {
	clock := time.Since(s.start).Milliseconds() + 1000
	if s.defect == expiresEarly {
		clock = clock * 105 / 100
	}
	return s.append(oplog.Entry{Epoch: 1, Term: 1, Stamp: clock, Wall: clock, Requests: []oplog.Request{r}})
}

// run executes a command on the fake server's state machine.
func (s *server) run(args []string) resp.Value {
	seq, call := uint64(len(s.log)+1), callOf(args)
	if c := s.table.Lookup(call.Args); c != nil && c.Rewrite != nil {
		call.Args = c.Rewrite(call.Args)
	}
	return s.apply(oplog.Request{Kind: oplog.Run, ProposerID: 1, Seq: seq, Acked: seq, Calls: []command.Call{call}})[0].Replies[0]
}

// script runs a script that is not built in, using the Lua engine.
func (s *server) script(args []string) resp.Value {
	text := ""
	for _, known := range append(slices.Collect(maps.Values(modelled)), fillScript) {
		if known.sha == shaIn(args) {
			text = known.text
		}
	}
	if args[0] == "EVALSHA" && s.rng.IntN(10) == 0 {
		return resp.ErrNoScript
	}
	keys, argv := scriptArgs(args)
	reply, _ := s.lua.Run(context.Background(), luaHost{s}, shaIn(args), text, bytesOf(keys), bytesOf(argv))
	return reply
}

func bytesOf(list []string) [][]byte {
	out := make([][]byte, len(list))
	for i, s := range list {
		out[i] = []byte(s)
	}
	return out
}

type luaHost struct{ s *server }

func (h luaHost) Call(args [][]byte) resp.Value {
	list := make([]string, len(args))
	for i, a := range args {
		list[i] = string(a)
	}
	v := h.s.run(list)
	if list[0] == "GET" && h.s.wrong(splitScript, 10) {
		h.s.run([]string{"SET", list[1], "of another"})
		h.s.run([]string{"DEL", list[1]})
	}
	return v
}

func (h luaHost) Allowed([][]byte) (allowed, known bool) { return true, true }
func (h luaHost) Log(int, string)                        {}

// chance returns true once in n times.
func (s *server) chance(n int) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.rng.IntN(n) == 0
}

// wrong reports whether the server should exhibit defect d in this call.
func (s *server) wrong(d defect, often int) bool { return s.defect == d && s.rng.IntN(often) == 0 }

func (s *server) locked(args []string) resp.Value {
	s.mu.Lock()
	defer s.mu.Unlock()
	if findScript(args) != nil {
		return s.script(args)
	}
	write := s.table.Lookup(callOf(args).Args).Has(command.Write)
	before := s.m.Digest()
	if !write && s.wrong(readsStale, 20) && len(s.log) > 10 {
		old := &server{start: s.start, table: s.table}
		old.rebuild(s.log[:len(s.log)-5])
		return old.run(args)
	}
	if args[0] == "MSET" && s.wrong(tearsMSET, 2) {
		s.run(args[:3])
		return resp.OK
	}
	v := s.run(args)
	if !write || s.m.Digest() == before {
		return v
	}
	switch {
	case s.wrong(losesWrite, 50):
		s.rebuild(s.log[:len(s.log)-1])
	case s.wrong(appliesTwice, 50):
		s.run(args)
	case s.wrong(liesRefused, 50):
		return resp.Err("CLUSTERDOWN no leader")
	}
	return v
}

// travel sleeps for a random network delay.
func (s *server) travel() {
	s.mu.Lock()
	d := time.Duration(s.rng.Int64N(int64(20 * time.Millisecond)))
	s.mu.Unlock()
	time.Sleep(d)
}

// session is a client connection to the fake server.
type session struct {
	*server
	watched []command.KeyVersion
}

// watch executes WATCH.
func (s *session) watch(keys []string) resp.Value {
	s.mu.Lock()
	defer s.mu.Unlock()
	for i, v := range s.run(append([]string{"KEYVERSION"}, keys...)).Elems {
		s.watched = append(s.watched, command.KeyVersion{Key: []byte(keys[i]), Version: uint64(v.Int)})
	}
	return resp.OK
}

// exec executes EXEC.
func (s *server) exec(watched []command.KeyVersion, calls [][]string) resp.Value {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, read := range watched {
		if s.defect != ignoresWatch && !s.m.Unchanged(read) {
			return resp.NullArray
		}
	}
	before := s.log
	var replies []resp.Value
	for i, args := range calls {
		replies = append(replies, s.run(args))
		if i == 0 {
			before = s.log
		}
	}
	if s.wrong(halfExec, 10) {
		s.rebuild(before)
	}
	return resp.List(replies...)
}

// serve executes a pipeline.
func (s *session) serve(commands [][]string) ([]resp.Value, error) {
	switch commands[0][0] {
	case "WATCH":
		var answered atomic.Bool
		defer answered.Store(true)
		return s.server.serve(commands, func(args []string) resp.Value {
			if answered.Load() { // a delayed WATCH must not take effect after the connection's next command
				return resp.OK
			}
			return s.watch(args[1:])
		})
	case "UNWATCH":
		s.watched = nil
		return []resp.Value{resp.OK}, nil
	case "MULTI":
		watched, calls := s.watched, commands[1:len(commands)-1]
		s.watched = nil
		replies, err := s.server.serve([][]string{{"EXEC"}}, func([]string) resp.Value { return s.exec(watched, calls) })
		return append(make([]resp.Value, len(commands)-1), replies...), err
	}
	return s.server.serve(commands, s.locked)
}

// serve executes commands with do.
func (s *server) serve(commands [][]string, do func(args []string) resp.Value) ([]resp.Value, error) {
	s.travel()
	if s.defect == swapsPipeline && len(commands) > 1 && s.chance(2) {
		commands = append([][]string{commands[1], commands[0]}, commands[2:]...)
		replies, err := s.each(commands, do)
		if len(replies) > 1 {
			replies[0], replies[1] = replies[1], replies[0]
		}
		return replies, err
	}
	replies, err := s.each(commands, do)
	if s.defect == crossesReply && len(replies) > 1 && s.chance(2) {
		replies[0], replies[1] = replies[1], replies[0]
	}
	return replies, err
}

func (s *server) each(commands [][]string, do func(args []string) resp.Value) (replies []resp.Value, err error) {
	for _, args := range commands {
		switch {
		case s.chance(40):
			replies = append(replies, resp.Err("TRYAGAIN too many requests"))
		case s.chance(60): // the request is lost
			return replies, errReset
		case s.chance(60): // the reply is lost
			do(args)
			if s.defect == liesUnknown {
				do(args)
			}
			return replies, errReset
		case s.chance(60): // the request is delayed until after its timeout
			s.late.Go(func() {
				time.Sleep(time.Second)
				do(args)
			})
			replies = append(replies, resp.Err("TIMEOUT outcome unknown"))
		default:
			replies = append(replies, do(args))
		}
	}
	s.travel()
	return replies, nil
}

// record returns the history of clients that use a server with defect d.
func record(t *testing.T, seed uint64, clients, steps int, d defect, o Options) (ops []Op) {
	virtualtime.Test(t, func(*testing.T) {
		s := newServer(seed, d)
		r := NewRecorder(func() time.Duration { return time.Since(s.start) })
		w := NewKVWorkload(rand.New(rand.NewPCG(seed, 0)), o)
		var running sync.WaitGroup
		for n := range clients {
			c, conn := w.Client(n), &session{server: s}
			running.Go(func() {
				for range steps {
					if err := c.Step(r, "n", conn.serve); err != nil {
						conn = &session{server: s}
					}
					s.travel()
				}
			})
		}
		running.Wait()
		s.late.Wait()
		time.Sleep(20 * time.Second) // wait until all locks have expired
		for _, args := range FinalReads(r.Ops()) {
			r.Do(clients, "n", args, func(args ...string) (resp.Value, error) { return s.locked(args), nil })
		}
		ops = r.Ops()
	})
	return ops
}

// A correct server causes no violations, whatever the network does.
func TestLinearizabilityCheckerAcceptsCorrectServer(t *testing.T) {
	kinds := map[string]Count{}
	for seed := range uint64(6) {
		ops := record(t, seed, 7, 300, none, Options{})
		end := ops[len(ops)-1].Return
		report := Check(ops, CheckOptions{MaxDuration: time.Second, Healed: end - 19*time.Second, Grace: time.Second})
		if err := report.Err(); err != nil {
			t.Fatalf("seed %d: %v", seed, err)
		}
		if report.Unknowns < 50 || report.Rejections < 30 {
			t.Errorf("too few failures in the history: %d unknown, %d rejected", report.Unknowns, report.Rejections)
		}
		for kind, c := range report.Kinds {
			n := kinds[kind]
			n.Answered += c.Answered
			n.Unknown += c.Unknown
			kinds[kind] = n
		}
		t.Logf("seed %d: %d operations, %d keys, %d unknown, %d steps, most %d",
			seed, report.Ops, report.Keys, report.Unknowns, report.Steps, report.MostSteps)
	}
	const wantKinds = `set get getset getdel append incr decrby hset hincrby hgetall sadd smembers rpush lpop lrange
		zadd zincrby zrange mset mget del evalsha eval exec pttl`
	for kind := range strings.FieldsSeq(wantKinds) {
		if kinds[kind].Answered < 10 {
			t.Errorf("the workload has too few answered %s commands: %d", kind, kinds[kind].Answered)
		}
	}
}

// The checker must detect each defect of the fake server within a few seeds.
func TestLinearizabilityCheckerDetectsServerDefects(t *testing.T) {
	for _, d := range []defect{
		losesWrite, appliesTwice, readsStale, liesRefused, liesUnknown, tearsMSET, expiresEarly, crossesReply, swapsPipeline,
		ignoresWatch, halfExec, splitScript,
	} {
		t.Run(string(d), func(t *testing.T) {
			for seed := range uint64(5) {
				ops := record(t, seed, 7, 150, d, Options{})
				report := Check(ops, CheckOptions{})
				for _, v := range report.Violations {
					if strings.HasPrefix(v.Why, "not linearizable") {
						t.Logf("seed %d, %d operations, %d violations", seed, report.Ops, len(report.Violations))
						return
					}
				}
			}
			t.Error("no seed detected the defect")
		})
	}
}

// The search needs only a few steps per operation.
func TestLinearizabilitySearchTakesFewStepsPerOperation(t *testing.T) {
	ops := record(t, 1, 6, 2600, none, Options{})
	began := time.Now()
	report := Check(ops, CheckOptions{Workers: 1})
	t.Logf("%d operations, %d of unknown outcome, %d keys: %d steps, most %d, %v",
		report.Ops, report.Unknowns, report.Keys, report.Steps, report.MostSteps, time.Since(began))
	if err := report.Err(); err != nil || report.Ops < 15_000 {
		t.Fatalf("%d operations, %v", report.Ops, err)
	}
	if report.Steps > 20*report.Ops || report.MostSteps > defaultSteps/10 {
		t.Errorf("checking is too expensive: %d steps, %d in the longest search", report.Steps, report.MostSteps)
	}
}
