package admin

import (
	"fmt"
	"strings"
	"time"

	"phonond/cluster/health"
	"phonond/redisproto/resp"
)

// linkList encodes the failed links.
func linkList(links []health.FailedLink) resp.Value {
	var list []resp.Value
	for _, l := range links {
		list = append(list, resp.Fields("from", l.A.Node, "from_region", l.A.Region, "to", l.B.Node, "to_region", l.B.Region,
			"via", resp.Strs(l.Via...), "down_seconds", int64(l.For.Seconds()), "drops_large", l.DropsLarge))
	}
	return resp.List(list...)
}

// linkWarnings names each failed link and its relays.
func linkWarnings(links []health.FailedLink) (list []string) {
	for _, l := range links {
		fault, relay, remedy := "has been down", "no node relays its traffic", "check the network"
		if l.DropsLarge {
			fault, remedy = "has dropped large packets", "check the network's MTU"
		}
		if len(l.Via) > 0 {
			relay = "its traffic is relayed by " + strings.Join(l.Via, ", ")
		}
		list = append(list, fmt.Sprintf("the link between %v and %v %s for %v, and %s: %s", l.A, l.B, fault, l.For.Round(time.Second), relay, remedy))
	}
	return list
}
