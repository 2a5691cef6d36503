package sentinel

import (
	"maps"
	"slices"
	"sync"
	"time"
)

// Most client libraries stay with a former master for as long as it serves them. If the new master is in another
// region, each of their commands may then cross regions twice. So the former master dismisses these clients: it closes
// their connections, which makes them ask a sentinel again.
//
// A node cannot tell which of its clients use Sentinel. It closes the connections that were opened while it was the
// master, provided that some sentinel has given its address to a client (a referral). A client that reconnects to the
// same node is left alone, because its new connection is from after that period.

const (
	// dismissAfter is how long the new master must have been up before clients are sent to it. It exceeds namingSkew,
	// so that no connection is closed that replaces a closed one.
	dismissAfter = 5 * time.Second
	// namingSkew is how much earlier or later than this sentinel another one may name a master.
	namingSkew = time.Second
	// maxPeriods bounds the periods that are remembered per group.
	maxPeriods = 16
)

// referrals records which masters this sentinel has given to clients since the last poll of each.
type referrals struct {
	mu     sync.Mutex
	groups map[string][]string // by node
}

func (r *referrals) add(node string, groups ...string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, group := range groups {
		if !slices.Contains(r.groups[node], group) {
			r.groups[node] = append(r.groups[node], group)
		}
	}
}

// take returns the groups for which clients were sent to a node, and forgets them.
func (r *referrals) take(node string) []string {
	r.mu.Lock()
	defer r.mu.Unlock()
	groups := r.groups[node]
	delete(r.groups, node)
	return groups
}

// period is a time during which this node was a master.
type period struct{ from, until time.Time }

// periods are the times at which the connections to be closed were opened.
type periods []period

func (ps periods) contain(t time.Time) bool {
	return slices.ContainsFunc(ps, func(p period) bool {
		return t.After(p.from.Add(-namingSkew)) && t.Before(p.until.Add(namingSkew))
	})
}

// mastership is this node's history as the master of one group.
type mastership struct {
	periods  periods
	current  bool      // the last period has not ended
	referred bool      // a sentinel has sent a client here
	away     time.Time // since when the master has been up and reachable in another region; zero if it is not
}

// masterships holds this node's history as a master, by group.
type masterships map[string]*mastership

// update records a view, and the groups for which sentinels have sent clients to this node. It returns the periods
// whose clients should leave. They stay if this node is cut off from the master's client port, as they probably are too.
func (ms masterships) update(
	v *view, self, region string, referred []string, cutOffFrom func(node string) bool, now time.Time,
) (leave periods) {
	maps.DeleteFunc(ms, func(group string, _ *mastership) bool { return v.master(group) == nil })
	for _, m := range v.masters {
		if m.name != m.group { // an alias of the primary group, which is also listed under its own name
			continue
		}
		h := ms[m.group]
		if h == nil {
			h = &mastership{}
			ms[m.group] = h
		}
		h.referred = h.referred || slices.Contains(referred, m.group)
		// Until a leader is known, the master is a guess, which clients get only if the Sentinel port answers.
		named := m.node == self && (m.known() || !v.cutOff)
		h.recordPeriod(named, now)

		switch {
		case m.down || m.region == region || cutOffFrom(m.node):
			h.away = time.Time{}
		case h.away.IsZero():
			h.away = now
		case h.referred && now.Sub(h.away) >= dismissAfter:
			leave = append(leave, h.periods...)
		}
	}
	return leave
}

// recordPeriod starts, extends or ends the last period, depending on whether this node is named as the master.
func (h *mastership) recordPeriod(named bool, now time.Time) {
	if named && !h.current {
		h.periods = append(h.periods[max(0, len(h.periods)+1-maxPeriods):], period{from: now})
	}
	if named || h.current {
		h.periods[len(h.periods)-1].until = now
	}
	h.current = named
}
