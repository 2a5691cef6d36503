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

// A leader may be able to dial its followers while they cannot dial it. Raft needs only the leader's connections, so
// that leader stays in office, although no node can forward a request to it, or call it to say so.
//
// The leader must therefore notice this itself. Every node calls it every five seconds to read its clock. If most
// followers have not done so for quietAfter plus askAfter, which is longer, it asks them whether they can dial it.
const (
	quietAfter = 3500 * time.Millisecond // a follower is quiet if its connections have been idle for this long
	askAfter   = 2 * time.Second         // the leader asks when most followers have been quiet for this long
	// quietPoll is the time between checks. It is short because it can prolong both waits above, and the outage should
	// end within 10 s. That must also cover the election, and a dial of the old leader that has just begun.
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

// quietMajority returns the voters that respond to this leader but have not dialled it lately. It returns nil unless
// they are more than half of the voters that respond.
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
