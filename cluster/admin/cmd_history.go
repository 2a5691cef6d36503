package admin

import (
	"strconv"
	"strings"
	"time"

	"phonond/cluster/metrics"
	"phonond/cluster/rpc"
	"phonond/redisproto/resp"
)

// PHONON.HISTORY [SINCE unix-time]
func (c *Commands) history(args [][]byte) resp.Value {
	since := int64(0)
	if len(args) > 1 {
		n, err := strconv.ParseInt(string(args[len(args)-1]), 10, 64)
		if len(args) != 3 || !strings.EqualFold(string(args[1]), "SINCE") || err != nil || n < 0 {
			return resp.ErrSyntax
		}
		since = n
	}
	replies := rpc.CallAllJSON[metrics.History](c.Peers, "history", since)
	var list []resp.Value
	for _, node := range c.Membership.Nodes() {
		h, answered := replies[node.ID]
		if !answered {
			continue // it is down, or runs an older release
		}
		var series, events []resp.Value
		for _, s := range h.Series {
			values := make([]resp.Value, len(s.Values))
			for i, v := range s.Values {
				values[i] = resp.Int64(v)
			}
			series = append(series, resp.Fields("what", s.What, "group", s.Group, "values", resp.List(values...)))
		}
		for _, e := range h.Events {
			events = append(events, resp.Fields("at", e.At, "what", e.What, "group", e.Group, "who", e.Who, "node", e.Node, "client", e.Client, "outcome", e.Outcome))
		}
		list = append(list, resp.Fields("node", node.ID, "region", node.Region, "from", h.From, "step", int64(metrics.SampleInterval/time.Second),
			"series", resp.List(series...), "events", resp.List(events...)))
	}
	return resp.List(list...)
}
