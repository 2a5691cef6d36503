package admin

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"

	"phonond/cluster/group"
	"phonond/cluster/tasks"
	"phonond/fsm"
	"phonond/redisproto"
	"phonond/redisproto/resp"
)

// defaultTop is how many keys LOCK.TOP returns without COUNT.
const defaultTop = 10

// askOwners sends an internal read to all groups that own keys. It returns their replies, or the first error.
func (c *InfoCommands) askOwners(ctx context.Context, db int, args ...string) (replies []resp.Value, errReply resp.Value) {
	replies = tasks.Map(c.owners(), func(g string) resp.Value { return c.Router().RunOne(ctx, db, g, args...) })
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
func (c *InfoCommands) topLocks(client *redisproto.Client, args [][]byte) resp.Value {
	count, clients, by, name, match := defaultTop, math.MaxInt32, "", "", ""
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
			name, match, ok = string(value), "EXACT", len(value) > 0
		default:
			ok = false
		}
		if !ok {
			return resp.ErrSyntax
		}
	}
	ask, rank := []string{"hottest", strconv.Itoa(count)}, "waited-ms"
	if by != "" {
		ask, rank = append([]string{"foremost", by, strconv.Itoa(count), name, strconv.Itoa(clients), match}, key...), "rank"
	} else if name != "" || key != nil {
		return resp.ErrSyntax
	}
	replies, errReply := c.askOwners(client.Context(), client.DB(), ask...)
	if errReply.IsError() {
		return errReply
	}
	all := concat(replies)
	if (match == "EXACT" || key != nil) && slices.ContainsFunc(all, func(l resp.Value) bool { return l.Field("holder-count").Kind == resp.Nil }) {
		// A leader of an older release ignores KEY and matches parts of names, so it may have filled its reply with others.
		ask[2] = strconv.Itoa(math.MaxInt32)
		if replies, errReply = c.askOwners(client.Context(), client.DB(), ask...); errReply.IsError() {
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
func (c *InfoCommands) heldReferences(client *redisproto.Client, args [][]byte) resp.Value {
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

// infoLocks sums the lock, permit and reference counters of the groups that this node leads or has led.
func (c *InfoCommands) infoLocks() []redisproto.Field {
	var t group.LockStats
	waiting, sessions := 0, 0
	for _, g := range c.Groups() {
		t.Add(g.LockStats())
		waiting += g.Waiters()
		sessions += g.Sessions()
	}
	list := []redisproto.Field{
		field("lock_granted", t.Granted), field("lock_contended", t.Contended), field("lock_released", t.Released), field("lock_expired", t.Expired),
		field("lock_forced", t.Forced), field("sessions_ended", t.Ended), field("fencing_rejects", c.FencingRejects()), field("lock_waiters", waiting),
		field("sessions_open", sessions),
	}
	list = append(list, histogram("lock_wait", t.Wait)...)
	return append(list, histogram("lock_hold", t.Hold)...)
}

// histogram formats h with cumulative buckets, as Prometheus does.
func histogram(name string, h group.Histogram) []redisproto.Field {
	var b strings.Builder
	total := int64(0)
	for i, bound := range group.HistogramBounds() {
		total += h.Counts[i]
		fmt.Fprintf(&b, "le_%dms=%d,", bound.Milliseconds(), total)
	}
	total += h.Counts[len(h.Counts)-1]
	return []redisproto.Field{field(name, fmt.Sprintf("%scount=%d,sum_ms=%d", b.String(), total, h.Sum.Milliseconds()))}
}
