package admin

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"phonond/cluster/internal/control/health"
)

// linkWarnings names each failed link and its relays.
func linkWarnings(links []health.FailedLink) (list []string) {
	var oneWay []health.FailedLink
	for _, l := range links {
		if l.OneWay {
			oneWay = append(oneWay, l)
			continue
		}
		fault := "has been down"
		relay := "no node relays its traffic"
		remedy := "check the network"
		if l.DropsLarge {
			fault = "has dropped large packets"
			remedy = "check the network's MTU"
		}
		if len(l.Via) > 0 {
			relay = "its traffic is relayed by " + strings.Join(l.Via, ", ")
		}
		list = append(list, fmt.Sprintf("the link between %v and %v %s for %v, and %s: %s",
			l.A, l.B, fault, l.For.Round(time.Second), relay, remedy))
	}
	return append(list, oneWayWarnings(oneWay)...)
}

// oneWayWarnings names the blocked direction of one-way links. Those with a common end share a warning, because they
// have a common cause.
func oneWayWarnings(links []health.FailedLink) (list []string) {
	for len(links) > 0 {
		first := links[0]
		var diallers, targets []string
		for _, l := range links {
			if l.B == first.B {
				diallers = append(diallers, l.A.String())
			}
			if l.A == first.A {
				targets = append(targets, l.B.String())
			}
		}
		// In each link, A cannot dial B. Blame the end of the first link that has more such failures. In a tie, blame B
		// if it is a single node rather than a region.
		if len(diallers) > len(targets) || len(diallers) == len(targets) && first.B.Node != "" {
			list = append(list, fmt.Sprintf("%v accepts no connections from %s, although its own connections work: "+
				"check the inbound firewall rules for its cluster port, and cluster.advertise", first.B, orList(diallers)))
			links = slices.DeleteFunc(links, func(l health.FailedLink) bool { return l.B == first.B })
		} else {
			list = append(list, fmt.Sprintf("%v cannot connect to %s, although it accepts their connections: "+
				"check its outbound firewall rules for the cluster port, and its name resolution", first.A, orList(targets)))
			links = slices.DeleteFunc(links, func(l health.FailedLink) bool { return l.A == first.A })
		}
	}
	return list
}
