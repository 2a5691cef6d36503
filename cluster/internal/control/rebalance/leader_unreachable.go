package rebalance

import (
	"context"
	"slices"
	"time"

	"phonond/cluster/internal/group"
	"phonond/cluster/internal/peer/rpc"
	"phonond/cluster/internal/tasks"
	"phonond/cluster/status"
)

// Raft needs only the connections that the leader dials, so it keeps a leader in office to which no node can forward a
// request. The followers cannot tell it so, either. But each reads the leader's clock every five seconds, so the leader
// notices their silence, and then asks them. The sum of these two durations exceeds that interval.
const (
	quietAfter = 3500 * time.Millisecond // a follower is quiet if its connections have been idle for this long
	askAfter   = 2 * time.Second         // the leader asks when most followers have been quiet for this long
	// quietPoll adds to the outage twice. The rest of its 10 s goes to the election, and to a dial of the old leader
	// that a node without a replica may have just begun.
	quietPoll = 250 * time.Millisecond
)

// TransferIfUnreachable transfers the leadership of the groups whose followers cannot dial this node on any path, until
// the node stops. Leadership does not return, because no leader can confirm that this node is up to date.
func (l *Leader) TransferIfUnreachable() {
	askAt := map[string]time.Time{}
	for l.Tasks.Pause(quietPoll, false) {
		var due []*group.Group
		for name, g := range l.Groups.All() {
			switch at, waiting := askAt[name]; {
			case l.quietMajority(g) == nil:
				delete(askAt, name)
			case !waiting:
				askAt[name] = time.Now().Add(askAfter)
			case !time.Now().Before(at):
				due = append(due, g)
			}
		}
		for i, tried := range tasks.Map(due, l.giveWay) {
			askAt[due[i].Name()] = time.Now().Add(checkInterval)
			if tried {
				askAt[due[i].Name()] = time.Now().Add(transferBackoff)
			}
		}
	}
}

// quietMajority returns the voters that respond to this leader but have not dialled it lately, if most of those that
// respond are such.
func (l *Leader) quietMajority(g *group.Group) (quiet []string) {
	responding := 0
	for _, p := range g.Peers() {
		if !p.Voter || !inContact(p.Contact) {
			continue
		}
		responding++
		if !l.Mux.Get().DialledBy(p.Node, quietAfter) {
			quiet = append(quiet, p.Node)
		}
	}
	if 2*len(quiet) <= responding {
		return nil
	}
	return quiet
}

// giveWay transfers the leadership if a quiet follower confirms that it cannot dial this node. It reports whether it
// has tried.
func (l *Leader) giveWay(g *group.Group) bool {
	ctx, cancel := context.WithTimeout(l.Tasks.Ctx, rpc.Timeout)
	defer cancel()
	confirms := tasks.Map(l.quietMajority(g), func(id string) bool {
		report, err := l.Survey.ReportOf(ctx, id)
		return err == nil && report.DownFor(l.Node) > 0
	})
	spec := l.State.Load().Group(g.Name())
	if spec == nil || !slices.Contains(confirms, true) {
		return false
	}
	// The plan may not name the actual voters, and even a witness is better than a leader that nobody reaches.
	target, err := l.pickTarget(g, slices.Concat(spec.Leaders, g.Status().Voters), status.SpaceFull)
	if err != nil {
		return false
	}
	l.Log.Warn("transferring leadership because the followers cannot connect to this node",
		"group", g.Name(), "to", target)
	l.transferTo(g, target)
	return true
}
