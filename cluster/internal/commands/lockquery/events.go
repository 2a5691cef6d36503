package lockquery

import (
	"bytes"
	"context"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"phonond/redisproto"
	"phonond/redisproto/resp"
)

// eventsQuery holds the arguments of an EVENTS command and the events found so far.
type eventsQuery struct {
	db      int
	pattern string
	cursor  map[string]string // by group: the index of the last event read, or "$" for the newest
	count   int
	block   time.Duration // how long to wait for events; -1 for no wait, 0 for no limit
	events  []resp.Value
}

const (
	defaultEvents = 100
	maxEventsRead = 10_000
	// eventsPollTimeout bounds how long one request waits for events. A deposed leader receives no more events,
	// and only the next request finds the new leader.
	eventsPollTimeout = time.Second
)

// parseEvents parses key|prefix* FROM cursor [COUNT n] [BLOCK ms]. The cursor is 0 for the oldest retained
// event, $ for new events only, or the cursor of the previous reply.
func (c *Commands) parseEvents(db int, args [][]byte) (q eventsQuery, errReply resp.Value) {
	q = eventsQuery{db: db, pattern: string(args[1]), cursor: map[string]string{}, count: defaultEvents, block: -1}
	if !strings.EqualFold(string(args[2]), "FROM") || len(args)%2 != 0 {
		return q, resp.ErrSyntax
	}
	for i := 4; i < len(args); i += 2 {
		v, err := strconv.ParseInt(string(args[i+1]), 10, 64)
		switch name := strings.ToUpper(string(args[i])); {
		case name != "COUNT" && name != "BLOCK":
			return q, resp.ErrSyntax
		case err != nil || v < 0 || name == "COUNT" && (v < 1 || v > maxEventsRead):
			return q, resp.Err("ERR COUNT must be from 1 to " + strconv.Itoa(maxEventsRead) +
				", and BLOCK must be 0 (forever) or more, in ms")
		case name == "COUNT":
			q.count = int(v)
		default:
			q.block = time.Duration(min(v, math.MaxInt64/int64(time.Millisecond))) * time.Millisecond
		}
	}

	groups := c.owners()
	if !strings.HasSuffix(q.pattern, "*") {
		groups = []string{c.Table.Load().Region(args[1])}
	}
	return q, q.start(string(args[3]), groups)
}

// start initializes the cursor of each queried group. from is "0", "$", or a list of groups and event indexes such as
// "east:17,west:4". A group that the list omits is read from its oldest retained event.
func (q *eventsQuery) start(from string, groups []string) (errReply resp.Value) {
	first := "0"
	if from == "$" {
		first = from
	}
	for _, g := range groups {
		q.cursor[g] = first
	}
	if from == first {
		return errReply
	}
	for part := range strings.SplitSeq(from, ",") {
		g, index, ok := strings.Cut(part, ":")
		if _, err := strconv.ParseUint(index, 10, 63); !ok || err != nil {
			return resp.Err("ERR invalid cursor: FROM must be 0, $, or the cursor of an earlier reply")
		}
		if _, known := q.cursor[g]; known {
			q.cursor[g] = index
		}
	}
	return errReply
}

// eventsPattern returns the pattern argument of an EVENTS command, or nil if it names a single key.
func eventsPattern(args [][]byte) [][]byte {
	if !bytes.HasSuffix(args[1], []byte("*")) {
		return nil
	}
	return args[1:2]
}

// String returns the cursor for the reply.
func (q *eventsQuery) String() string {
	var parts []string
	for g, index := range q.cursor {
		parts = append(parts, g+":"+index)
	}
	slices.Sort(parts)
	return strings.Join(parts, ",")
}

// readEvents implements EVENTS key|prefix* FROM cursor [COUNT n] [BLOCK ms].
func (c *Commands) readEvents(client *redisproto.Client, args [][]byte) resp.Value {
	q, errReply := c.parseEvents(client.DB(), args)
	if errReply.IsError() {
		return errReply
	}
	reply := c.readOnce(client.Context(), &q, 0) // reads existing events, and resolves "$" to an index
	if q.block < 0 || len(q.events) > 0 || reply.IsError() {
		return reply
	}

	interrupted := false
	instead, ok := client.Block(args, q.block, func(ctx context.Context) {
		for ctx.Err() == nil && len(q.events) == 0 && !reply.IsError() {
			reply = c.readOnce(ctx, &q, eventsPollTimeout)
		}
		interrupted = ctx.Err() != nil
	})
	if !ok {
		return instead
	}
	switch {
	case len(q.events) > 0: // the cursor of a group that failed has not moved
		return q.reply()
	case interrupted: // only a completed read shows that there are no events
		return c.readOnce(client.Context(), &q, 0)
	}
	return reply
}

func (q *eventsQuery) reply() resp.Value {
	return resp.List(resp.Str(q.String()), resp.List(q.events...))
}

// readOnce queries the groups concurrently and advances the cursor. When blocking, it returns as soon as one
// group has events.
func (c *Commands) readOnce(ctx context.Context, q *eventsQuery, wait time.Duration) resp.Value {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	type answer struct {
		group string
		reply resp.Value
	}

	replies := make(chan answer, len(q.cursor))
	for group, since := range q.cursor {
		go func() { replies <- answer{group: group, reply: c.groupEvents(ctx, q, group, since, wait)} }()
	}
	for range len(q.cursor) {
		a := <-replies
		switch {
		case a.reply.IsError():
			return a.reply
		case len(a.reply.Elems) == 0 || len(q.events)+len(a.reply.Elems)-1 > q.count:
			continue // these events do not fit into COUNT; the next call gets them
		}
		q.cursor[a.group] = strconv.FormatInt(a.reply.Elems[0].Int, 10)
		q.events = append(q.events, a.reply.Elems[1:]...)
		if wait > 0 && len(q.events) > 0 {
			break
		}
	}
	return q.reply()
}

// groupEvents reads the events of one group with the internal command TOLD. The reply's first element is the index of
// the last event scanned, which is the group's next cursor. The matching events follow.
func (c *Commands) groupEvents(
	ctx context.Context, q *eventsQuery, group, since string, wait time.Duration,
) resp.Value {
	return c.Router.Get().RunOne(ctx, q.db, group, "told", q.pattern, since, strconv.Itoa(q.count),
		strconv.FormatInt(wait.Milliseconds(), 10))
}
