// Package lockquery implements the reads of locks and references that span groups: EVENTS, LOCK.TOP, LOCK.STATS,
// LOCK.DEADLOCKS and REF.HELD. Package node registers them with the Redis server. It never changes a lock.
package lockquery

import (
	"cmp"
	"context"
	"math"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"

	"phonond/cluster/internal/control/metadata"
	"phonond/cluster/internal/late"
	"phonond/cluster/internal/route"
	"phonond/cluster/internal/tasks"
	"phonond/redisproto"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// Commands implements the commands. They are called only while the node is running.
type Commands struct {
	State  *metadata.State
	Table  *atomic.Pointer[route.Table]
	Router *late.Value[*route.Router]
}

// All returns the commands to register with the Redis server.
func (c *Commands) All() []redisproto.Command {
	events := redisproto.Command{
		Spec: command.Spec{
			Name:       "events",
			Arity:      -4,
			Flags:      command.Local | command.NoScript,
			Group:      "lock",
			Complexity: "O(M)",
			FirstKey:   1,
			LastKey:    1,
			KeyStep:    1,
			Patterns:   eventsPattern,
			Syntax:     "key|prefix* FROM cursor [COUNT count] [BLOCK milliseconds]",
			Summary:    "Reads the ordered log of lock, permit and reference events. Returns the next cursor and the events.",
		},
		Run: c.readEvents,
	}

	list := func(
		name, group string,
		arity int,
		complexity, syntax, summary string,
		run func(*redisproto.Client, [][]byte) resp.Value,
	) redisproto.Command {
		const flags = command.Local | command.NoScript | command.NeedsEveryKey
		return redisproto.Command{
			Spec: command.Spec{
				Name:       name,
				Arity:      arity,
				Flags:      flags,
				Group:      group,
				Complexity: complexity,
				Syntax:     syntax,
				Summary:    summary,
			},
			Run: redisproto.Listing(run),
		}
	}

	top := list("lock.top", "lock", -1, "O(M); O(N) with CLIENT",
		"[COUNT count] [BY HELD|WAITED|WANTED [CLIENT text | HOLDER name] [KEY key] [CLIENTS count]]",
		"Lists the keys with the most total wait time. With BY, lists the locks held longest, waited for longest, or with the most waiters.",
		c.topLocks)
	top.ShowsOwners = true
	return []redisproto.Command{
		events, top,
		list("lock.stats", "lock", 1, "O(W)", "",
			"Counts the sessions, and the keys, locks, waiters, references and completions of each database.",
			c.lockStats),
		list("lock.deadlocks", "lock", 1, "O(W)", "",
			"Lists the cycles of clients that wait for each other's locks, in all databases.",
			c.listDeadlocks),
		list("ref.held", "reference", 3, "O(N)", "name count",
			"Lists the references of the process, session, address or connection with exactly this name.",
			c.heldReferences),
	}
}

// owners returns the groups that can own keys.
func (c *Commands) owners() []string { return c.Table.Load().Owners(c.State.Load().RegionNames()) }

// defaultTop is how many keys LOCK.TOP returns without COUNT.
const defaultTop = 10

// askOwners sends an internal read to all groups that own keys. It returns their replies, or the first error.
func (c *Commands) askOwners(ctx context.Context, db int, args ...string) (replies []resp.Value, errReply resp.Value) {
	replies = tasks.Map(c.owners(), func(g string) resp.Value { return c.Router.Get().RunOne(ctx, db, g, args...) })
	if i := slices.IndexFunc(replies, func(v resp.Value) bool { return v.IsError() }); i >= 0 {
		return nil, replies[i]
	}
	return replies, errReply
}

// concat returns the elements of all lists.
func concat(lists []resp.Value) (all []resp.Value) {
	for _, l := range lists {
		all = append(all, l.Elems...)
	}
	return all
}

func parseCount(arg []byte) (n int, ok bool) {
	n, err := strconv.Atoi(string(arg))
	return n, err == nil && n >= 0
}

// topQuery holds the options of LOCK.TOP.
type topQuery struct {
	count   int
	clients int
	by      string   // HELD, WAITED or WANTED; "" ranks keys by their total wait time
	name    string   // selects the locks of a client
	match   string   // how name is matched: PART or EXACT
	key     []string // one or none
}

func parseTop(options [][]byte) (q topQuery, ok bool) {
	q = topQuery{count: defaultTop, clients: math.MaxInt32}
	for option := range slices.Chunk(options, 2) {
		if len(option) < 2 || !q.set(string(option[0]), option[1]) {
			return q, false
		}
	}
	filtered := q.name != "" || q.key != nil
	return q, q.by != "" || !filtered
}

// set applies an option, and reports whether it is valid.
func (q *topQuery) set(option string, value []byte) (ok bool) {
	switch strings.ToUpper(option) {
	case "COUNT":
		q.count, ok = parseCount(value)
		return ok
	case "CLIENTS":
		q.clients, ok = parseCount(value)
		return ok && q.clients > 0 // redaction needs the first holder
	case "BY":
		q.by = strings.ToUpper(string(value))
		return slices.Contains([]string{"HELD", "WAITED", "WANTED"}, q.by)
	case "KEY":
		q.key = []string{string(value)}
		return true
	case "CLIENT":
		q.name = string(value)
		q.match = "PART"
		return true
	case "HOLDER":
		q.name = string(value)
		q.match = "EXACT"
		return len(value) > 0
	}
	return false
}

// request returns the internal read that asks a group for its first locks.
func (q *topQuery) request() []string {
	count := strconv.Itoa(q.count)
	if q.by == "" {
		return []string{"hottest", count}
	}
	return append([]string{"foremost", q.by, count, q.name, strconv.Itoa(q.clients), q.match}, q.key...)
}

// requestAmong is like request for a client that may read only the keys that match the patterns. The groups must skip
// the others before they cut their lists, or those would crowd out the client's locks.
func (q topQuery) requestAmong(patterns []string) []string {
	if q.by == "" { // a leader measures only a bounded number of keys
		q.count = math.MaxInt32
		return q.request()
	}
	return slices.Concat([]string{"foremost.among", strconv.Itoa(len(patterns))}, patterns, q.request()[1:])
}

// topLocks implements LOCK.TOP.
func (c *Commands) topLocks(client *redisproto.Client, args [][]byte) resp.Value {
	q, ok := parseTop(args[1:])
	if !ok {
		return resp.ErrSyntax
	}
	request := q.request()
	if !client.MayReadAll() {
		if c.legacyRanksAllLocks() {
			return resp.ErrVersionGated
		}
		request = q.requestAmong(client.ReadablePatterns())
	}
	replies, errReply := c.askOwners(client.Context(), client.DB(), request...)
	if errReply.IsError() {
		return errReply
	}
	all := slices.DeleteFunc(concat(replies), func(l resp.Value) bool { return !client.MayRead(l.Field("key").Str) })

	rank := "waited-ms"
	if q.by != "" {
		rank = "rank"
	}
	slices.SortStableFunc(all, func(a, b resp.Value) int { return cmp.Compare(b.Field(rank).Int, a.Field(rank).Int) })
	return resp.List(all[:min(q.count, len(all))]...)
}

// heldReferences implements REF.HELD.
func (c *Commands) heldReferences(client *redisproto.Client, args [][]byte) resp.Value {
	count, ok := parseCount(args[2])
	if !ok || len(args[1]) == 0 {
		return resp.ErrSyntax
	}
	replies, errReply := c.askOwners(client.Context(), client.DB(), "ref.holdings", string(args[1]), string(args[2]))
	if errReply.IsError() {
		return errReply
	}
	all := concat(replies)
	return resp.List(all[:min(count, len(all))]...)
}
