package commands

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"phonond/redisproto/resp"
)

// op is the kind of a step.
type op int

const (
	opDo             op = iota // send a command and wait for its reply
	opSend                     // send a command that may block, and wait until it blocks or has a reply
	opSubscriberSend           // send a command on a subscriber connection
	opReceive                  // collect the messages of a subscriber connection
	opScan                     // iterate to the end with a SCAN command; args has "0" as its cursor
	opCopy                     // DUMP args[1], then RESTORE args[2] with the payload and the other args
	opPop                      // SPOP, then adjust the set so that the same members remain as in Redis
	opAwaitExpiry              // wait until a key has expired
)

// step is one action of a client.
type step struct {
	conn int
	op   op
	args []string
	rule *rule // how the replies are compared; nil for the rule of the command
}

func (s step) String() string {
	words := make([]string, len(s.args))
	for i, a := range s.args {
		words[i] = a
		if a == "" || strconv.Quote(a) != `"`+a+`"` || strings.ContainsAny(a, " '") {
			words[i] = strconv.Quote(a)
		}
	}
	text := strings.Join(words, " ")
	if s.op != opDo {
		text = fmt.Sprintf("%s [%s]", text, [...]string{"", "send", "say", "hear", "scan", "copy", "pop", "gone"}[s.op])
	}
	return fmt.Sprintf("%d> %s", s.conn, text)
}

// outcome is the result of a step.
type outcome struct {
	v resp.Value // the reply; of kind None while the command is blocked
	// served holds the replies to the blocked commands that this step has woken.
	served []served
}

type served struct {
	conn int
	v    resp.Value
}

// runner sends steps to one server.
type runner struct {
	srv       *server
	proto     int
	reference []outcome // Redis's outcomes for the same steps; nil when running on Redis
	conns     map[int]*conn
	waiting   []int                // connections whose command has no reply yet
	received  map[int][]resp.Value // the messages received by each connection
	nonce     int
}

// runSteps sends the steps to a server, and returns their outcomes. After an error it returns the outcomes so
// far.
func runSteps(srv *server, proto int, steps []step, reference []outcome) (outs []outcome, err error) {
	if err := srv.clean(); err != nil {
		return nil, fmt.Errorf("reset the server before the first step: %w", err)
	}
	p := &runner{srv: srv, proto: proto, reference: reference, conns: map[int]*conn{}, received: map[int][]resp.Value{}}
	defer func() {
		for _, c := range p.conns {
			c.Close()
		}
	}()
	for len(outs) < len(steps) {
		at := len(outs)
		end := at + 1
		for len(p.waiting) == 0 && end < len(steps) && end-at < maxPipeline && steps[end].follows(steps[at]) {
			end++
		}
		got, err := p.steps(at, steps[at:end])
		outs = append(outs, got...)
		if err != nil {
			return outs, err
		}
	}
	return outs, nil
}

// follows reports whether a step may be pipelined with first.
func (s step) follows(first step) bool {
	// Redis rejects SCRIPT DEBUG in a pipeline.
	return first.op == opDo && s.op == opDo && s.conn == first.conn && nameOf(s.args) != "script|debug"
}

// maxPipeline is how many commands are sent together at most.
const maxPipeline = 256

// conn returns the connection with a number, and opens it if necessary.
func (p *runner) conn(n int) (*conn, error) {
	if c := p.conns[n]; c != nil {
		return c, nil
	}
	c, err := dial(p.srv.addr, p.proto)
	if err == nil {
		p.conns[n] = c
	}
	return c, err
}

// steps executes one step, or pipelines several on one connection, given the index of the first.
func (p *runner) steps(at int, steps []step) ([]outcome, error) {
	s := steps[0]
	c, err := p.conn(s.conn)
	if err != nil {
		return nil, err
	}
	if slices.Contains(p.waiting, s.conn) {
		return []outcome{{}}, nil // a blocked connection skips the step, on every server
	}
	if s.op == opDo {
		commands := make([][]string, len(steps))
		for i, s := range steps {
			commands[i] = p.named(s.args)
		}
		replies, err := c.pipe(commands)
		outs := make([]outcome, len(replies))
		for i, v := range replies {
			outs[i].v = v
		}
		if err == nil && len(p.waiting) > 0 {
			outs[len(outs)-1].served, err = p.collectServed(at)
		}
		return outs, err
	}
	out, err := p.special(at, s, c)
	if err == nil && len(p.waiting) > 0 {
		out.served, err = p.collectServed(at)
	}
	return []outcome{out}, err
}

// named replaces "@n" by the id of connection n.
func (p *runner) named(args []string) []string {
	for i, a := range args {
		if n, err := strconv.Atoi(strings.TrimPrefix(a, "@")); err == nil && strings.HasPrefix(a, "@") {
			args = slices.Clone(args)
			args[i] = "0"
			if c := p.conns[n]; c != nil {
				args[i] = c.id
			}
		}
	}
	return args
}

func (p *runner) special(at int, s step, c *conn) (out outcome, err error) {
	switch s.op {
	case opSend:
		p.waiting = append(p.waiting, s.conn)
		return outcome{}, c.send(s.args)
	case opSubscriberSend:
		if err := c.send(s.args); err != nil {
			return outcome{}, err
		}
		return outcome{}, p.receive(c, s.conn, 0)
	case opReceive:
		n := 0
		if p.reference != nil {
			n = len(p.reference[at].v.Elems)
		}
		err := p.receive(c, s.conn, n)
		out.v = resp.List(p.received[s.conn]...)
		delete(p.received, s.conn)
		return out, err
	case opScan:
		out.v, err = scan(c, s.args)
	case opCopy:
		out.v, err = restore(c, s.args)
	case opPop:
		out.v, err = c.do(s.args...)
		if err == nil && p.reference != nil {
			err = alignSet(c, s.args[1], out.v, p.reference[at].v)
		}
	case opAwaitExpiry:
		err = waitUntil("wait for the key to expire", func() (bool, error) {
			v, err := c.do("EXISTS", s.args[0])
			return v.Int == 0, err
		})
	}
	return out, err
}

// receive collects a subscriber connection's messages, waiting until n have arrived since the last collection.
func (p *runner) receive(c *conn, number, n int) error {
	p.nonce++
	list, err := c.stream(n-len(p.received[number]), p.nonce)
	p.received[number] = append(p.received[number], list...)
	return err
}

// collectServed waits for and returns the replies of all blocked clients that this step has woken. For Redis it
// relies on blocked_clients in INFO; other servers must wake the same clients as Redis. That count may predate
// the last command, so it is trusted only if no reply has arrived since it was requested.
func (p *runner) collectServed(at int) (list []served, err error) {
	if p.reference != nil {
		for _, s := range p.reference[at].served {
			v, err := p.conns[s.conn].receive()
			if err != nil {
				return list, fmt.Errorf("connection %d is still blocked, but on Redis it got a reply: %w", s.conn, err)
			}
			list = append(list, served{conn: s.conn, v: v})
			p.answered(s.conn)
		}
	}
	err = waitUntil("wait for all unanswered clients to block", func() (bool, error) {
		waiting := len(p.waiting)
		settled, err := p.srv.blocked(waiting)
		if err != nil {
			return false, err
		}
		for _, w := range slices.Clone(p.waiting) {
			select {
			case v, ok := <-p.conns[w].in:
				if !ok {
					return false, p.conns[w].err
				}
				list = append(list, served{conn: w, v: v})
				p.answered(w)
			default:
			}
		}
		return settled && waiting == len(p.waiting), nil
	})
	slices.SortFunc(list, func(a, b served) int { return a.conn - b.conn })
	return list, err
}

func (p *runner) answered(conn int) {
	p.waiting = slices.DeleteFunc(p.waiting, func(w int) bool { return w == conn })
}

// maxRounds bounds a scan that never terminates.
const maxRounds = 10_000

// scan returns all elements of an iteration, or the first error.
func scan(c *conn, args []string) (resp.Value, error) {
	args = slices.Clone(args)
	cursor := slices.Index(args, "0")
	seen := map[string]resp.Value{}
	size := 1
	if cmd := strings.ToUpper(args[0]); cmd == "HSCAN" || cmd == "ZSCAN" {
		size = 2
	}
	for range maxRounds {
		v, err := c.do(args...)
		if err != nil || len(v.Elems) != 2 {
			return v, err
		}
		for group := range slices.Chunk(v.Elems[1].Elems, size) {
			seen[fmt.Sprint(group)] = resp.List(group...)
		}
		args[cursor] = v.Elems[0].Str
		if args[cursor] == "0" {
			return sorted(resp.List(slices.Collect(maps.Values(seen))...), 1, false), nil
		}
	}
	return resp.Value{}, errors.New("the scan does not terminate")
}

// restore copies a value with DUMP and RESTORE, and returns the reply to RESTORE, or the nil of
// DUMP.
func restore(c *conn, args []string) (resp.Value, error) {
	v, err := c.do("DUMP", args[1])
	if err != nil || v.Kind != resp.Bulk {
		return v, err
	}
	payload := v.Str
	if args[0] == "DAMAGE" {
		b := []byte(payload)
		b[len(b)/2] ^= 1
		payload = string(b)
	}
	return c.do(slices.Concat([]string{"RESTORE", args[2], args[3], payload}, args[4:])...)
}

// alignSet adjusts a set to match the one in Redis, after each server has popped different random members.
func alignSet(c *conn, key string, mine, theirs resp.Value) error {
	add := []string{"SADD", key}
	remove := []string{"SREM", key}
	a, b := texts(mine), texts(theirs)
	if len(a) != len(b) {
		return nil // the replies' lengths differ, which the comparison reports
	}
	for _, m := range a {
		if !slices.Contains(b, m) {
			add = append(add, m)
		}
	}
	for _, m := range b {
		if !slices.Contains(a, m) {
			remove = append(remove, m)
		}
	}
	for _, args := range [][]string{add, remove} {
		if len(args) == 2 {
			continue
		}
		if _, err := c.must(args...); err != nil {
			return err
		}
	}
	return nil
}

// texts returns the bulk strings in a value.
func texts(v resp.Value) (list []string) {
	if v.Kind == resp.Bulk {
		return []string{v.Str}
	}
	for _, e := range v.Elems {
		list = append(list, texts(e)...)
	}
	return list
}
