package witness

import (
	"bytes"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"time"
	"unicode"

	"phonond/cluster/internal/route"
	"phonond/fsm"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// Client is a connection whose replies the witness checks. It must not be used after an error.
type Client struct {
	Witness  *Witness
	Node     string
	DB       int
	ReadOnly bool // the connection has sent READONLY
	Pipe     func(commands [][]string) ([]resp.Value, error)
	Rand     *rand.Rand

	seen map[*shadow]position // where the last operation in each group took effect
	late []effect             // the current pipeline's operations that are missing from seen: see [Witness.tookEffect]
}

// op is a command or a transaction.
type op struct {
	client *Client
	calls  []command.Call
	exec   bool
	group  string // set in the parts of a command for all groups
	parts  []*op  // what each group gets, if the node has to split the command
	early  bool   // see [reference.early]
	lost   bool   // see [Config.Lost]

	watched               []string
	watchSent, watchReply time.Duration
	watchLost             bool // like lost, when WATCH was sent

	recoveries func() Recoveries // see [Config.FollowRecoveries]; a transaction's begin with its WATCH

	sent       time.Duration
	routes     []string   // for each key, the group to which the node would have sent it then
	migrating  bool       // the result of [Config.Migrating] then
	reply      resp.Value // zero while the outcome is unknown
	executions []execution
	// staleTimeout says why the leader's last cancellation of a blocking call does not prove its timeout. The call may
	// have ended for another reason, such as a disconnect.
	staleTimeout string
}

func (o *op) String() string {
	return fmt.Sprintf("%s (transaction %t, WATCH %v, database %d) sent to node %s at %v",
		showCalls(o.calls), o.exec, o.watched, o.client.DB, o.client.Node, o.sent)
}

func (o *op) writes() bool {
	return slices.ContainsFunc(o.calls, func(c command.Call) bool { return c.Spec.Has(command.Write) })
}

func (o *op) keys() (keys [][]byte) {
	for _, c := range o.calls {
		keys, _ = c.Spec.Keys(keys, c.Args)
	}
	return keys
}

// identity is the text by which calls are recognized in a request. It omits what a node may rewrite.
func identity(group string, calls ...command.Call) (id string) {
	for _, c := range calls {
		switch {
		case c.Spec.RunsScript():
			keys, argv, _ := fsm.ScriptArgs(c.Args)
			c.Args = slices.Concat(c.Args[2:3], keys, argv)
		case c.Spec.Scatter == command.AllGroups:
			id += group
		case c.Spec.Strict != nil && c.Spec.Strict(true) != "":
			id = id + c.Spec.Strict(true) + " "
			c.Args = c.Args[1:]
		case c.Spec.ReadOnlyVariant != "":
			id = id + c.Spec.ReadOnlyVariant + " "
			c.Args = c.Args[1:]
		}
		id += fmt.Sprintln(string(bytes.Join(c.Args, []byte(" "))), c.DB)
	}
	return id
}

// begin registers an operation. It randomizes the letter case of the commands' names, to tell equal commands apart in
// the log. It returns nil if an unfinished operation has the same identity nevertheless.
func (c *Client) begin(exec bool, commands ...[]string) *op {
	w := c.Witness
	o := &op{client: c, exec: exec, lost: w.Lost(c.Node), recoveries: w.FollowRecoveries(c.Node)}
	w.mu.Lock()
	defer w.mu.Unlock()
	o.sent = w.Now()
	for _, args := range commands {
		// Mixed case tells this command from the nodes' own.
		lower, upper := strings.ToLower(args[0]), strings.ToUpper(args[0])
		for args[0] == lower || args[0] == upper {
			args[0] = strings.Map(func(r rune) rune { return unicode.To(c.Rand.IntN(2), r) }, args[0])
		}
		call := table.Call(args...)
		call.DB = c.DB
		if call.Spec.Rewrite != nil {
			call.Args = call.Spec.Rewrite(call.Args)
		}
		if call.Spec.Has(command.Lineage) {
			call.Args = append(call.Args, []byte(w.Cluster.String()))
		}
		o.calls = append(o.calls, call)
	}
	o.routes, o.migrating = w.routesOf(o), w.Migrates && w.Migrating()
	ids := map[string]*op{"MULTI " + identity("", o.calls...): o}
	if !exec {
		o.parts = w.split(o)
		ids = map[string]*op{}
		for _, p := range append(o.parts, o) {
			ids[identity(p.group, p.calls...)], p.routes = p, w.routesOf(p)
		}
	}
	for id := range ids {
		if old := w.ops[id]; old != nil && old.reply.Kind == resp.None {
			return nil
		}
	}
	maps.Copy(w.ops, ids)
	return o
}

// split returns the parts of a command that may span groups. Clients use at most two hash tags.
func (w *Witness) split(o *op) (parts []*op) {
	c, byName := o.calls[0], map[string]*op{}
	part := func(name string, args [][]byte) *op {
		if byName[name] == nil {
			byName[name] = new(*o)
			byName[name].calls = []command.Call{{Spec: c.Spec, DB: c.DB, Args: args}}
			parts = append(parts, byName[name])
		}
		return byName[name]
	}
	switch c.Spec.Scatter {
	case command.AllGroups:
		for group := range w.groups {
			part(group, c.Args).group = group
		}
	case command.SplitKeys:
		for args := range slices.Chunk(c.Args[1:], c.Spec.KeyStep) {
			p := &part(string(route.Tag(args[0])), c.Args[:1:1]).calls[0]
			p.Args = append(p.Args, args...)
		}
		if len(parts) == 1 {
			return nil
		}
	}
	return parts
}

// Pipeline sends commands of the data groups together. It returns those that it has sent, with their replies.
func (c *Client) Pipeline(commands [][]string) (sent [][]string, replies []resp.Value, err error) {
	var ops []*op
	for _, args := range commands {
		if o := c.begin(false, args); o != nil {
			ops, sent = append(ops, o), append(sent, args)
		}
	}
	replies, err = c.Pipe(sent)
	c.finish(ops, replies)
	return sent, replies, err
}

// Transaction watches keys, if there are any, calls between, and then sends commands in MULTI and EXEC.
func (c *Client) Transaction(watched []string, between func(), commands [][]string) (replies []resp.Value, err error) {
	watchSent, watchLost := c.Witness.Now(), c.Witness.Lost(c.Node)
	recoveries := c.Witness.FollowRecoveries(c.Node)
	if len(watched) > 0 {
		if replies, err = c.Pipe([][]string{append([]string{"WATCH"}, watched...)}); err != nil || replies[0].IsError() {
			return nil, err
		}
	}
	watchReply := c.Witness.Now()
	between()
	o := c.begin(true, commands...)
	if o == nil {
		_, err = c.Pipe([][]string{{"UNWATCH"}})
		return nil, err
	}
	o.watched = watched
	o.watchSent = watchSent
	o.watchReply = watchReply
	o.watchLost = watchLost
	o.recoveries = recoveries
	replies, err = c.Pipe(slices.Concat([][]string{{"MULTI"}}, commands, [][]string{{"EXEC"}}))
	c.finish([]*op{o}, replies[min(len(replies), len(commands)+1):])
	return o.reply.Elems, err
}

// finish checks the operations of a pipeline that have replies.
func (c *Client) finish(ops []*op, replies []resp.Value) {
	w := c.Witness
	w.mu.Lock()
	defer w.mu.Unlock()
	if c.seen == nil {
		c.seen = map[*shadow]position{}
	}
	early := slices.ContainsFunc(ops, func(o *op) bool {
		return slices.ContainsFunc(o.calls, func(c command.Call) bool {
			return c.Spec.RunsScript() || c.Spec.Has(command.Random)
		})
	})
	for i, o := range ops {
		if i >= len(replies) || replies[i].IsError() && strings.HasPrefix(replies[i].Str, "TIMEOUT") {
			w.counts["unknown"]++
			continue
		}
		for _, p := range append(o.parts, o) {
			p.reply = replies[i]
			p.early = early
		}
		w.counts[w.check(o)]++
	}
	c.endPipeline()
}
