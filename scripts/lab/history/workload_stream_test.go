package history

import (
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"phonond/redisproto/resp"
	"phonond/scripts/harness/virtualtime"
)

// The defects of a fake stream server.
const (
	forgetsPosition defect = "a consumer group rewinds"
	skipsEntries    defect = "a consumer group skips entries"
	forgetsPending  defect = "a consumer's pending entries are dropped"
	losesEntry      defect = "an entry is deleted"
	forgetsAck      defect = "an entry that was acknowledged is pending again"
)

// streamServer is a fake server for stream commands. It never blocks.
type streamServer struct{ *server }

func (s streamServer) do(args []string) resp.Value {
	s.mu.Lock()
	defer s.mu.Unlock()
	if i := slices.Index(args, "BLOCK"); i > 0 {
		args = slices.Delete(slices.Clone(args), i, i+2)
	}
	v := s.run(args)
	name := strings.ToLower(args[0])
	switch key := args[len(args)-2]; {
	case readsNew(args) && s.wrong(forgetsPosition, 10):
		s.run(cmd("XGROUP", "SETID", key, consumerGroup, "0"))
	case readsNew(args) && s.wrong(skipsEntries, 10):
		s.run(cmd("XGROUP", "SETID", key, consumerGroup, "$"))
	case readsNew(args) && s.wrong(forgetsPending, 10):
		s.run(cmd("XGROUP", "DELCONSUMER", key, consumerGroup, consumerOf(args)))
	case name == "xadd" && s.wrong(losesEntry, 20):
		s.run(cmd("XDEL", args[1], v.Str))
	case name == "xadd" && s.wrong(liesRefused, 20):
		return resp.Err("CLUSTERDOWN no leader")
	case name == "xack" && s.wrong(forgetsAck, 5):
		s.run(append(cmd("XCLAIM", args[1], consumerGroup, "c1", "0"), append(args[3:len(args):len(args)], "FORCE")...))
	}
	return v
}

// recordStreams returns the history of clients that use a streamServer with defect d.
func recordStreams(t *testing.T, seed uint64, steps int, d defect) (ops []Op) {
	virtualtime.Test(t, func(*testing.T) {
		s := streamServer{newServer(seed, d)}
		r := NewRecorder(func() time.Duration { return time.Since(s.start) })
		var running sync.WaitGroup
		for _, c := range NewStreamWorkload(rand.New(rand.NewPCG(seed, 0)), "t").Clients(0) {
			running.Go(func() {
				for range steps {
					c.Step(r, "n", func(commands [][]string) ([]resp.Value, error) { return s.serve(commands, s.do) }, func() {}, nil)
					s.travel()
				}
			})
		}
		running.Wait()
		s.late.Wait()
		for _, args := range FinalReads(r.Ops()) {
			r.Do(StreamClients, "n", args, func(args ...string) (resp.Value, error) { return s.do(args), nil })
		}
		ops = r.Ops()
	})
	return ops
}

// A correct server causes no violations, whatever the network does.
func TestStreamCheckerAcceptsCorrectServer(t *testing.T) {
	kinds := map[string]int{}
	for seed := range uint64(6) {
		report := Check(recordStreams(t, seed, 500, none), CheckOptions{})
		if err := report.Err(); err != nil {
			t.Fatalf("seed %d: %.3000v", seed, err)
		}
		for kind, c := range report.Kinds {
			kinds[kind] += c.Answered
		}
		if report.Elements < 500 || report.Unknowns < 20 {
			t.Errorf("history is too small: %d entries, %d unknown outcomes", report.Elements, report.Unknowns)
		}
	}
	for kind := range strings.FieldsSeq("xadd xlen xrange xread xgroup xreadgroup xack xclaim xautoclaim xpending") {
		if kinds[kind] < 20 {
			t.Errorf("the workload has too few answered %s commands: %d", kind, kinds[kind])
		}
	}
}

// The stream checker must detect each defect of the fake server within a few seeds.
func TestStreamCheckerDetectsServerDefects(t *testing.T) {
	for _, d := range []defect{forgetsPosition, skipsEntries, forgetsPending, losesEntry, forgetsAck, liesRefused} {
		t.Run(string(d), func(t *testing.T) {
			for seed := range uint64(5) {
				if report := Check(recordStreams(t, seed, 500, d), CheckOptions{}); len(report.Violations) > 0 {
					t.Logf("seed %d: %.300s", seed, report.Violations[0].String())
					return
				}
			}
			t.Error("no seed detected the defect")
		})
	}
}
