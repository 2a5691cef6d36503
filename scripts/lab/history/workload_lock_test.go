package history

import (
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"phonond/redisproto/resp"
	"phonond/scripts/harness/virtualtime"
)

const (
	releasesAny     defect = "a late release frees another owner's lock"
	endsEarly       defect = "sessions expire after half their TTL"
	endsInParts     defect = "a session's locks are not released atomically"
	keepsForDead    defect = "a closed session keeps its locks"
	waitsForNothing defect = "waiters are never served"
)

// sessionServer is a fake server that also manages sessions, as a group's leader does.
type sessionServer struct {
	*server
	heard map[string]time.Time
	ttl   map[string]time.Duration
}

// do executes a command of a [LockClient].
func (l *sessionServer) do(args []string) resp.Value {
	ms, waits := 0, slices.Index(args, "WAIT")
	if waits >= 0 {
		ms, _ = strconv.Atoi(args[waits+1])
	}
	for end := time.Now().Add(time.Duration(ms) * time.Millisecond); ; time.Sleep(time.Millisecond) {
		if v := l.once(args); !isNil(v) || waits < 0 || !time.Now().Before(end) {
			return v
		}
		if l.defect == waitsForNothing {
			time.Sleep(time.Until(end))
			return resp.NullArray
		}
	}
}

func (l *sessionServer) once(args []string) resp.Value {
	l.mu.Lock()
	defer l.mu.Unlock()
	for id, heard := range l.heard {
		ttl := l.ttl[id]
		if l.defect == endsEarly {
			ttl /= 2
		}
		if time.Since(heard) > ttl {
			l.end(id)
		}
	}
	switch args[0] {
	case "SESSION.OPEN":
		id, ms := args[3]+"@g", args[1]
		l.heard[id] = time.Now()
		l.ttl[id], _ = millis(ms)
		l.run(cmd("SESSION.PUT", id, ms, "", "", "", "", "0"))
		return resp.Str(id)
	case "SESSION.KEEPALIVE":
		if _, ok := l.heard[args[1]]; ok {
			l.heard[args[1]] = time.Now()
		}
		return l.run(cmd("SESSION.ALIVE", args[1]))
	case "SESSION.CLOSE":
		if l.defect == keepsForDead {
			return resp.Int(1)
		}
		return l.end(args[1])
	}
	v := l.run(args)
	if strings.HasSuffix(args[0], ".RELEASE") && isNil(v) && l.defect == releasesAny {
		l.run(cmd("DEL", args[1]))
	}
	return v
}

func (l *sessionServer) end(id string) resp.Value {
	if l.defect == endsInParts {
		if owns := l.run(cmd("SESSION.OWNS", id)).Elems; len(owns) > 1 {
			l.run(cmd("DEL", owns[0].Elems[3].Str))
			return resp.Int(0) // planted bug: the session's other locks are released only by later calls
		}
	}
	delete(l.heard, id)
	return resp.Flag(l.run(cmd("SESSION.END", id, "")).Kind == resp.Array)
}

// recordLocks returns the history of lock clients that use a sessionServer with defect d.
func recordLocks(t *testing.T, seed uint64, steps int, d defect) (ops []Op, healed time.Duration) {
	virtualtime.Test(t, func(t *testing.T) {
		s := &sessionServer{server: newServer(seed, d), heard: map[string]time.Time{}, ttl: map[string]time.Duration{}}
		r := NewRecorder(func() time.Duration { return time.Since(s.start) })
		w := NewLockWorkload(rand.New(rand.NewPCG(seed, 0)), "t")
		var running sync.WaitGroup
		for n := range 4 {
			c := w.Client(n)
			running.Go(func() {
				for range steps {
					c.Step(r, "n", func(commands [][]string) ([]resp.Value, error) {
						if commands[0][0] != "MULTI" {
							return s.serve(commands, s.do)
						}
						replies, err := s.serve([][]string{{"EXEC"}}, func([]string) resp.Value {
							return s.exec(nil, commands[1:len(commands)-1])
						})
						return append(make([]resp.Value, len(commands)-1), replies...), err
					}, func() {}, nil)
					s.travel()
				}
			})
		}
		running.Wait()
		s.late.Wait()
		healed = r.now()
		time.Sleep(20 * time.Second)
		for _, args := range FinalReads(r.Ops()) {
			r.Do(4, "n", args, func(args ...string) (resp.Value, error) { return s.once(args), nil })
		}
		ops = r.Ops()
	})
	return ops, healed
}

// A correct server causes no violations, and the search needs few steps.
func TestLockCheckerAcceptsCorrectServer(t *testing.T) {
	kinds := map[string]Count{}
	for seed := range uint64(6) {
		ops, healed := recordLocks(t, seed, 1000, none)
		report := Check(ops, CheckOptions{MaxDuration: time.Second, Healed: healed, Grace: time.Second})
		if err := report.Err(); err != nil {
			t.Fatalf("seed %d: %v", seed, err)
		}
		for kind, c := range report.Kinds {
			n := kinds[kind]
			n.Answered += c.Answered
			kinds[kind] = n
		}
		if report.Steps > 20*report.Ops || report.MostSteps > defaultSteps/10 {
			t.Errorf("checking is too expensive: %d steps for %d operations, %d in the longest search",
				report.Steps, report.Ops, report.MostSteps)
		}
		t.Logf("seed %d: %d operations, %d keys, %d unknown, %d steps, most %d",
			seed, report.Ops, report.Keys, report.Unknowns, report.Steps, report.MostSteps)
	}
	const wantKinds = `lock.acquire lock.multi lock.renew lock.release lock.check sem.acquire sem.renew sem.release
		sem.check session.open session.keepalive session.close set get pttl exec ref.acquire ref.release
		ref.touch ref.waitlast ref.done ref.info`
	for kind := range strings.FieldsSeq(wantKinds) {
		if kinds[kind].Answered < 20 {
			t.Errorf("the workload has too few answered %s commands: %d", kind, kinds[kind].Answered)
		}
	}
}

// The lock checker must detect each defect of the fake server within a few seeds.
func TestLockCheckerDetectsServerDefects(t *testing.T) {
	for _, d := range []defect{releasesAny, endsEarly, endsInParts, keepsForDead, waitsForNothing, expiresEarly} {
		t.Run(string(d), func(t *testing.T) {
			for seed := range uint64(8) {
				ops, _ := recordLocks(t, seed, 1000, d)
				if report := Check(ops, CheckOptions{}); len(report.Violations) > 0 {
					t.Logf("seed %d, %d operations: %.300s", seed, report.Ops, report.Violations[0].String())
					return
				}
			}
			t.Error("no seed detected the defect")
		})
	}
}
