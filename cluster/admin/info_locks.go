package admin

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"phonond/cluster/group"
	"phonond/redisproto"
	"phonond/redisproto/resp"
)

// defaultTop is how many keys LOCK.TOP returns without COUNT.
const defaultTop = 10

// topLocks implements LOCK.TOP [COUNT n] [BY HELD|WAITED|WANTED [CLIENT text]].
func (c *InfoCommands) topLocks(client *redisproto.Client, args [][]byte) resp.Value {
	count, by, of := defaultTop, "", ""
	for i := 1; i < len(args); i += 2 {
		if i+1 == len(args) {
			return resp.ErrSyntax
		}
		value := string(args[i+1])
		switch strings.ToUpper(string(args[i])) {
		case "COUNT":
			n, err := strconv.Atoi(value)
			if err != nil || n < 0 {
				return resp.ErrSyntax
			}
			count = n
		case "BY":
			if by = strings.ToUpper(value); !slices.Contains([]string{"HELD", "WAITED", "WANTED"}, by) {
				return resp.ErrSyntax
			}
		case "CLIENT":
			of = value
		default:
			return resp.ErrSyntax
		}
	}
	ask, rank := []string{"hottest", strconv.Itoa(count)}, "waited-ms"
	if by != "" {
		ask, rank = []string{"foremost", by, strconv.Itoa(count), of}, "rank"
	} else if of != "" {
		return resp.ErrSyntax
	}
	var all []resp.Value
	for _, g := range c.owners() {
		reply := c.Router().RunOne(client.Context(), client.DB(), g, ask...)
		if reply.IsError() {
			return reply
		}
		all = append(all, reply.Elems...)
	}
	slices.SortStableFunc(all, func(a, b resp.Value) int { return cmp.Compare(b.Field(rank).Int, a.Field(rank).Int) })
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
