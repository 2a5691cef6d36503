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
	"phonond/fsm"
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
	list := func(name, group string, arity int, complexity, syntax, summary string, run func(*redisproto.Client, [][]byte) resp.Value) redisproto.Command {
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
			Run: run,
		}
	}
	top := list("lock.top", "lock", -1, "O(M); O(N) with CLIENT", "[COUNT count] [BY HELD|WAITED|WANTED [CLIENT text | HOLDER name] [KEY key] [CLIENTS count]]",
		"Lists the keys with the most total wait time. With BY, lists the locks held longest, waited for longest, or with the most waiters.", c.topLocks)
	top.ShowsOwners = true
	return []redisproto.Command{
		events, top,
		list("lock.stats", "lock", 1, "O(W)", "", "Counts the sessions, and the keys, locks, waiters, references and completions of each database.", c.lockStats),
		list("lock.deadlocks", "lock", 1, "O(W)", "", "Lists the cycles of clients that wait for each other's locks, in all databases.", c.listDeadlocks),
		list("ref.held", "reference", 3, "O(N)", "name count", "Lists the references of the process, session, address or connection with exactly this name.", c.heldReferences),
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

// topLocks implements LOCK.TOP.
func (c *Commands) topLocks(client *redisproto.Client, args [][]byte) resp.Value {
	count := defaultTop
	clients := math.MaxInt32
	by := ""
	name := ""
	match := ""
	var key []string // one or none
	for i := 1; i < len(args); i += 2 {
		if i+1 == len(args) {
			return resp.ErrSyntax
		}
		ok := true
		switch value := args[i+1]; strings.ToUpper(string(args[i])) {
		case "COUNT":
			count, ok = parseCount(value)
		case "CLIENTS":
			clients, ok = parseCount(value)
			ok = ok && clients > 0 // redaction needs the first holder
		case "BY":
			by = strings.ToUpper(string(value))
			ok = slices.Contains([]string{"HELD", "WAITED", "WANTED"}, by)
		case "KEY":
			key = []string{string(value)}
		case "CLIENT":
			name, match = string(value), "PART"
		case "HOLDER":
			name = string(value)
			match = "EXACT"
			ok = len(value) > 0
		default:
			ok = false
		}
		if !ok {
			return resp.ErrSyntax
		}
	}
	ask := []string{"hottest", strconv.Itoa(count)}
	rank := "waited-ms"
	if by != "" {
		ask = append([]string{"foremost", by, strconv.Itoa(count), name, strconv.Itoa(clients), match}, key...)
		rank = "rank"
	} else if name != "" || key != nil {
		return resp.ErrSyntax
	}
	replies, errReply := c.askOwners(client.Context(), client.DB(), ask...)
	if errReply.IsError() {
		return errReply
	}
	all := concat(replies)
	if (match == "EXACT" || key != nil) && slices.ContainsFunc(all, func(l resp.Value) bool {
		return l.Field("holder-count").Kind == resp.Nil
	}) {
		// A leader of an older release ignores KEY and matches parts of names, so it may have filled its reply with others.
		ask[2] = strconv.Itoa(math.MaxInt32)
		replies, errReply = c.askOwners(client.Context(), client.DB(), ask...)
		if errReply.IsError() {
			return errReply
		}
		all = slices.DeleteFunc(concat(replies), func(l resp.Value) bool {
			_, involved := fsm.ClientFilter{Text: name, Exact: match == "EXACT"}.FilterReply(l)
			return !involved || key != nil && l.Field("key").Str != key[0]
		})
	}
	slices.SortStableFunc(all, func(a, b resp.Value) int { return cmp.Compare(b.Field(rank).Int, a.Field(rank).Int) })
	return resp.List(all[:min(count, len(all))]...)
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
