package commands

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"time"

	"phonond/redisproto/resp"
)

// session is a random sequence of steps, determined by a seed and its number.
type session struct {
	number int
	kind   string
	proto  int
	steps  []step
}

// generateSession returns session i of a seed.
func generateSession(o options, i int) session {
	d := newGenerator(0)
	d.Rand = rand.New(rand.NewPCG(o.seed, uint64(i)))
	s := session{number: i, proto: 2 + d.IntN(2)}
	list := kinds
	if at := slices.IndexFunc(kinds, func(k kind) bool { return k.name == o.only }); at >= 0 {
		list = kinds[at : at+1]
	}
	total := 0
	for _, k := range list {
		total += k.weight
	}
	n := d.IntN(total)
	for _, k := range list {
		n -= k.weight
		if n < 0 {
			s.kind, s.steps = k.name, k.generate(d)
			s.steps = slices.DeleteFunc(s.steps, func(s step) bool {
				return o.without != nil && (o.without.MatchString(nameOf(s.args)) || s.op == opCopy && o.without.MatchString("dump"))
			})
			return s
		}
	}
	panic("unreachable")
}

// runRandom runs random sessions until the requested number of commands has been sent.
func runRandom(ctx context.Context, l *harness, o options, r *report) error {
	if o.session >= 0 {
		return l.runSession(generateSession(o, o.session), o, r)
	}
	start := time.Now()
	commandsByKind := map[string]int{}
	sessions := 0
	for n := 0; n < o.n && !r.full(); sessions++ {
		if err := ctx.Err(); err != nil {
			return err
		}
		s := generateSession(o, sessions)
		if err := l.runSession(s, o, r); err != nil {
			return fmt.Errorf("session %d of %s: %w", s.number, s.kind, err)
		}
		n += len(s.steps)
		commandsByKind[s.kind] += len(s.steps)
		commandsByKind[""] += len(s.steps)
	}
	fmt.Printf("random: %d commands in %d sessions of seed %d, in %v\n",
		commandsByKind[""], sessions, o.seed, time.Since(start).Round(time.Second))
	for _, k := range kinds {
		if commandsByKind[k.name] > 0 {
			fmt.Printf("  %-9s %8d\n", k.name, commandsByKind[k.name])
		}
	}
	return nil
}

// dropCrossGroup removes the steps whose keys span groups. Mutated commands can have such keys, and phonond
// would reject them with CROSSSLOT.
func (l *harness) dropCrossGroup(s *session) error {
	var asked [][]string
	for _, st := range s.steps {
		asked = append(asked, append([]string{"COMMAND", "GETKEYS"}, st.args...))
	}
	var kept []step
	for i := 0; i < len(asked); i += maxPipeline {
		replies, err := l.redis.ctl.pipe(asked[i:min(i+maxPipeline, len(asked))])
		if err != nil {
			return err
		}
		for k, v := range replies {
			if st := s.steps[i+k]; st.op != opDo && st.op != opSend || s.keysInOneGroup(st, v) {
				kept = append(kept, st)
			}
		}
	}
	s.steps = kept
	return nil
}

// keysInOneGroup reports whether all keys of a command are in the Raft group that this command sequence uses.
func (s *session) keysInOneGroup(st step, keys resp.Value) bool {
	if keys.Kind != resp.Array {
		return true // the command has no keys, or is invalid
	}
	if s.kind == "untagged" {
		return len(keys.Elems) < 2 || crossGroupAllowed[nameOf(st.args)]
	}
	apart := slices.ContainsFunc(keys.Elems, func(k resp.Value) bool { return !strings.HasPrefix(k.Str, "{t}") })
	if apart && strings.HasPrefix(strings.ToLower(st.args[0]), "sort") {
		return false // SORT's BY and GET patterns carry the hash tag, so the sorted key must carry it too
	}
	return !apart || (s.kind == "data" || s.kind == "server") && len(keys.Elems) == 1
}

// runSession runs a session with all servers and reports the differences.
func (l *harness) runSession(s session, o options, r *report) error {
	if err := l.dropCrossGroup(&s); err != nil {
		return err
	}
	want, err := runSteps(l.redis, s.proto, s.steps, nil)
	if err != nil {
		return fmt.Errorf("redis-server, step %d %q: %w", len(want), s.steps[min(len(want), len(s.steps)-1)].args, err)
	}
	outs := make([][]outcome, len(l.others))
	errs := make([]error, len(l.others))
	var wg sync.WaitGroup
	for i, srv := range l.others {
		wg.Go(func() { outs[i], errs[i] = runSteps(srv, s.proto, s.steps, want) })
	}
	wg.Wait()
	for i, srv := range l.others {
		var news []difference
		compareOutcomes(s.steps, want, outs[i], func(d difference) bool {
			if d.allowed != nil {
				r.allow(d)
			} else if r.note(srv.name, d) {
				news = append(news, d)
			}
			return true
		})
		if errs[i] != nil {
			d := difference{at: min(len(outs[i]), len(s.steps)-1), note: errs[i].Error()}
			d.name = nameOf(s.steps[d.at].args)
			if r.note(srv.name, d) {
				news = append(news, d)
			}
		}
		for _, d := range news {
			steps, d := l.shrink(srv, s, d)
			r.show(srv.name, fmt.Sprintf("%s, RESP%d: -seed %d -session %d", s.kind, s.proto, o.seed, s.number)+onlyFlag(o), steps, d)
		}
	}
	return nil
}

func onlyFlag(o options) string {
	if o.only == "" {
		return ""
	}
	return " -only " + o.only
}
