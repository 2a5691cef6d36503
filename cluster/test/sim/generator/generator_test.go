package generator

import (
	"math/rand/v2"
	"strconv"
	"testing"

	"phonond/fsm"
	"phonond/fsm/oplog"
	"phonond/redisproto/feature"
	"phonond/redisproto/resp"
)

// A new command joins the simulation through its syntax, unless that has an unknown placeholder or is ambiguous.
func TestEveryCommandGetsValidCalls(t *testing.T) {
	empty := fsm.New(fsm.Config{Table: fsm.DataCommands()})
	level := []oplog.Request{{Kind: oplog.FromLeader, Calls: fsm.Call(fsm.SetLevel, strconv.Itoa(feature.Highest))}}
	if _, err := empty.Apply(1, 1, &oplog.Entry{Epoch: empty.Epoch(), Term: 1, Requests: level}); err != nil {
		t.Fatal(err)
	}
	valid := map[string]bool{}
	for seed := range uint64(20) {
		c := New(seed, false).Client(rand.New(rand.NewPCG(seed, 0)))
		for _, spec := range c.specs {
			call := fsm.Call(c.call(spec)...)[0]
			reply := empty.Fork(0, 0).Try(call)
			valid[spec.Name] = valid[spec.Name] || call.Spec == spec && spec.ArityOK(len(call.Args)) && reply.Str != resp.ErrSyntax.Str
		}
	}
	for name, ok := range valid {
		if !ok || len(valid) < 200 {
			t.Errorf("%s, one of %d commands, got no valid call", name, len(valid))
		}
	}
}
