package client

import (
	"context"
	"errors"
	"log/slog"
	"reflect"
	"slices"

	"github.com/redis/go-redis/v9"
)

// completionHandler processes the final payloads of resources (completions) that no process has claimed.
type completionHandler struct {
	wants func(resource string) bool
	// accepts reports whether the handler may process a resource's oldest pending payload. Nil accepts all.
	accepts func(resource string, pending []pendingCompletion) bool
	f       Complete
	batch   int // maximum number of pending payloads to claim at a time
}

// pendingCompletion is a resource's final payload that waits to be stored, as REF.INFO describes it.
type pendingCompletion struct {
	Generation uint64 `json:"generation"`
	Executor   string `json:"executor"`
	Type       string `json:"type"`
}

// OnCompletion calls f for each [Completion] that no process is handling, for example after a crash, if wants
// returns true for its resource. It polls about twice per session TTL until the process ends, and handles one
// at a time. If the process holds nothing else, it continues in a new session after losing one.
func (p *Process) OnCompletion(wants func(resource string) bool, f Complete) {
	p.addHandler(completionHandler{wants: wants, f: f, batch: 1})
}

func (p *Process) addHandler(h completionHandler) {
	p.mu.Lock()
	first := p.handlers == nil
	p.handlers = append(p.handlers, h)
	p.mu.Unlock()
	if first {
		p.start(func() {
			for pause(p.ctx, jitter(p.o.TTL/2)) {
				for p.takeOverPending() { // repeat, because a resource may have several pending payloads
				}
			}
		})
	}
}

// takeOverPending offers the unclaimed payloads that REF.PENDING lists to each handler in turn, and reports
// whether any was processed successfully.
func (p *Process) takeOverPending() (progress bool) {
	reply, err := p.c.doCancelable(p.ctx, "REF.PENDING")
	p.warnRefused(err)
	list, _ := reply.([]any)
	p.mu.Lock()
	handlers := slices.Clone(p.handlers)
	p.mu.Unlock()
	taken := map[string]bool{}
	for _, h := range handlers {
		var wanted []string
		for _, e := range list {
			if resource, _ := e.(string); !taken[resource] && h.wants(resource) {
				wanted = append(wanted, resource)
			}
		}
		for resources := range slices.Chunk(wanted, min(h.batch, p.c.window.size())) {
			for i, t := range p.takeOver(p.ctx, resources, h) {
				if taken[resources[i]] = t.accepted; t.executed == 0 {
					p.warnRefused(t.err)
				}
				progress = progress || t.executed != 0 && t.err == nil
			}
		}
	}
	return progress
}

// warnRefused logs the first permanent error, such as a missing permission.
func (p *Process) warnRefused(err error) {
	if err != nil && !isUnavailable(err) && !errors.Is(err, ErrSessionLost) {
		p.warned.Do(func() { slog.Warn("phonond: cannot take over the completions of other processes", "error", err) })
	}
}

// takeover is the result of an attempt to claim and process a resource's oldest pending payload.
type takeover struct {
	pending  []pendingCompletion // the resource's pending payloads before the attempt
	accepted bool                // the handler is willing to process the oldest pending payload
	executed uint64              // generation of the payload that the handler was called for; 0 for none
	err      error
}

// done reports whether the payloads of this generation and all earlier ones are known to be processed.
func (t *takeover) done(generation uint64) bool {
	return t.err == nil && (t.executed >= generation || len(t.pending) == 0 || t.pending[0].Generation > generation)
}

// errGenerationChanged gives up a claim if REF.WAITLAST returned another payload than REF.INFO had shown.
var errGenerationChanged = errors.New("client: the oldest completion has changed")

// takeOver claims each resource's oldest pending payload, if it is unclaimed and h accepts it, and calls h.
//
// Unlike a lock, such a claim does not tie the process to its session: losing the session cancels only the
// handler, and the process continues in a new session.
func (p *Process) takeOver(ctx context.Context, resources []string, h completionHandler) []takeover {
	s, executor := p.current(), p.o.Name+"/"+randomID()
	defer p.registerOwner(executor)()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(s.lease, cancel)()

	all := p.inspect(ctx, resources)
	var asked []*takeover
	var commands [][]any
	for i, resource := range resources {
		t := &all[i]
		t.accepted = len(t.pending) > 0 && (h.accepts == nil || h.accepts(resource, t.pending))
		if t.accepted && t.pending[0].Executor == "" && s.lease.Err() == nil {
			asked, commands = append(asked, t), append(commands, []any{"REF.WAITLAST", resource, executor, "SESSION", s.id})
		}
	}

	var won []Completion
	byResource := map[string]*takeover{}
	results := p.c.pipeline(ctx, commands)
	p.c.window.observe(results)
	for i, r := range results {
		reply, err := p.noteUnknownOutcome(r.value, r.err)
		if err == nil {
			var c Completion
			if c, err = parseWaitLast(commands[i][1].(string), reply); err == nil {
				won, byResource[c.Resource] = append(won, c), asked[i]
			}
		}
		if !errors.Is(err, redis.Nil) { // redis.Nil means that another process claimed the payload first
			asked[i].err = p.wrapSessionLost(s.id, err)
		}
	}
	errs := p.executeAll(ctx, won, func(ctx context.Context, c Completion) error {
		t := byResource[c.Resource]
		if inspected := t.pending[0].Generation; inspected != 0 && inspected != c.Generation {
			return errGenerationChanged
		}
		t.executed = c.Generation
		return h.f(ctx, c)
	})
	for i, c := range won {
		if t := byResource[c.Resource]; t.executed != 0 {
			t.err = errs[i]
		}
	}
	return all
}

// inspect sends REF.INFO for each resource, to list its payloads that wait to be stored.
func (p *Process) inspect(ctx context.Context, resources []string) []takeover {
	commands := make([][]any, len(resources))
	for i, resource := range resources {
		commands[i] = []any{"REF.INFO", resource}
	}
	all := make([]takeover, len(resources))
	for i, r := range p.c.pipeline(ctx, commands) {
		var info struct {
			Completions []pendingCompletion `json:"completions"`
		}
		switch {
		case redis.HasErrorPrefix(r.err, "NOPERM"): // users created for earlier releases may not run REF.INFO: assume one payload without a type
			all[i].pending = make([]pendingCompletion, 1)
		case r.err != nil:
			all[i].err = r.err
		default:
			all[i].err = decode(reflect.ValueOf(&info).Elem(), r.value)
			all[i].pending = info.Completions
		}
	}
	return all
}

// parseWaitLast parses the reply to REF.WAITLAST: the final payload that this process must now handle.
func parseWaitLast(resource string, reply any) (c Completion, err error) {
	list, ok := reply.([]any)
	if !ok || len(list) != 4 {
		return c, errBadReply
	}
	ns, err := numbers(list[:3], nil)
	if err != nil {
		return c, err
	}
	return Completion{Resource: resource, TimesModified: ns[0], Generation: uint64(ns[1]), Token: uint64(ns[2]), Payload: payloadOf(list[3])}, nil
}
