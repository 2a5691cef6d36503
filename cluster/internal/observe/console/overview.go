package console

import (
	"cmp"
	"context"
	"fmt"
	"net/url"
	"slices"
	"strings"

	"phonond/client/admin"
	"phonond/cluster/status"
	"phonond/redisproto/errprefix"
)

// overviewRows limits each list of the front page.
const overviewRows = 5

// overview is the data of the front page.
type overview struct {
	topology
	Regions   *result[[]admin.Region]
	Mirrors   *result[[]admin.MirrorStatus]
	Places    *result[admin.Places]
	Stats     *result[admin.Stats]
	Deadlocks *result[[]admin.Deadlock]
	Resources *result[[]admin.Resource]
	Unclaimed *result[[]unclaimed]
	failing   []admin.RecordInfo // read only if the status warns of them
}

func readOverview(r *request) (any, error) {
	var o overview
	o.Regions = fetch(r, r.Regions)
	o.Places = fetch(r, r.Places)
	o.Stats = fetch(r, r.Stats)
	o.Deadlocks = fetch(r, r.Deadlocks)
	o.Resources = fetch(r, func(ctx context.Context) ([]admin.Resource, error) {
		return r.topResources(ctx, overviewRows+1)
	})
	o.Unclaimed = fetch(r, func(ctx context.Context) ([]unclaimed, error) { return r.unclaimed(ctx, overviewRows+1) })
	o.Mirrors = fetch(r, func(ctx context.Context) ([]admin.MirrorStatus, error) {
		list, err := r.Mirror(ctx, "")
		if errprefix.NoMirror.Matches(err) {
			return nil, nil
		}
		return withoutStandbys(list), err
	})
	var err error
	o.topology, err = readTopology(r)
	if slices.ContainsFunc(o.Status.Warnings, func(text string) bool { return parseWarning(text).failingRecords }) {
		failing := fetch(r, func(ctx context.Context) ([]admin.RecordInfo, error) {
			list, err := inAllDatabases(ctx, r, func(a admin.Admin) ([]admin.RecordInfo, error) {
				return a.FailingRecords(ctx, admin.RecordFilter{Count: maxListed})
			})
			r.findWorkers(ctx, list)
			return list, err
		})
		r.parts.Wait()
		o.failing = failing.value
	}
	return o, err
}

// withoutStandbys drops the reports of nodes that do not copy, as far as another one of their region does.
func withoutStandbys(all []admin.MirrorStatus) []admin.MirrorStatus {
	return slices.DeleteFunc(slices.Clone(all), func(m admin.MirrorStatus) bool {
		return m.Role != "writer" && slices.ContainsFunc(all, func(w admin.MirrorStatus) bool {
			return w.Role == "writer" && w.Region == m.Region && (w.Group == m.Group || m.Group == "")
		})
	})
}

// verdict is the status line: a state, and what it rests on.
type verdict struct{ Class, State, Detail string }

// Verdict summarizes the cluster's health as reported by the node.
func (o overview) Verdict() verdict {
	var unavailable, readOnly, degraded []string
	for _, g := range o.Status.Health {
		voters := 0
		for _, r := range g.Replicas {
			if r.Voter {
				voters++
			}
		}
		switch {
		case !g.Readable:
			unavailable = append(unavailable, g.Group)
		case !g.Writable:
			readOnly = append(readOnly, g.Group)
		case g.Spare == 0 && voters > 2:
			degraded = append(degraded, g.Group)
		}
	}

	nodes := ""
	for _, state := range []string{status.NodeDown, status.NodeUnreachable, status.NodeStarting} {
		if ids := o.nodesIn(state); ids != nil {
			nodes += andList(ids) + pick(ids, " is ", " are ") + state + ". "
		}
	}
	nodes += failedLinks(o.Status.FailedLinks)
	groups := func(names []string) string { return pick(names, "group ", "groups ") + andList(names) }
	switch {
	case len(unavailable) > 0:
		return verdict{
			Class:  "bad",
			State:  "Unavailable",
			Detail: nodes + "Reads and writes fail in " + groups(unavailable) + ".",
		}
	case len(readOnly) > 0:
		return verdict{Class: "bad", State: "Read-only", Detail: nodes + "Writes fail in " + groups(readOnly) + "."}
	case !o.Status.Healthy:
		return verdict{Class: "bad", State: "Unhealthy", Detail: nodes + "Not all groups accept writes."}
	case len(degraded) > 0:
		return verdict{
			Class:  "warn",
			State:  "Degraded",
			Detail: nodes + "One more failure loses quorum in " + groups(degraded) + ".",
		}
	case o.Status.GoalUnmet && len(o.Members) > 2: // a smaller cluster can meet no goal, and a finding says so
		return verdict{Class: "warn", State: "Degraded", Detail: nodes + "The survival goal is not met."}
	case nodes != "":
		return verdict{Class: "warn", State: "Degraded", Detail: nodes + "All groups accept writes."}
	}

	up := pick(o.Members, "The node is up.", fmt.Sprintf("All %d nodes are up.", len(o.Members)))
	var stuck []string
	if n := len(o.Deadlocks.value); n > 0 {
		stuck = append(stuck, plural(n, "deadlock"))
	}
	if n := o.total(deadLetters, sum); n > 0 {
		stuck = append(stuck, plural(n, "dead letter"))
	}
	if len(stuck) > 0 {
		return verdict{Class: "warn", State: "Healthy, with " + andList(stuck), Detail: up}
	}
	return verdict{Class: "good", State: "Healthy", Detail: up}
}

// failedLinks names a single failed link, or counts several. The text ends with a space unless it is empty.
func failedLinks(links []admin.FailedLink) string {
	switch len(links) {
	case 0:
		return ""
	case 1:
		l := links[0]
		return fmt.Sprintf("The link between %s and %s has failed. ",
			cmp.Or(l.From, "region "+l.FromRegion), cmp.Or(l.To, "region "+l.ToRegion))
	}
	return fmt.Sprintf("%d links have failed. ", len(links))
}

// pick returns one for a list of one element, and otherwise many.
func pick[T any](list []T, one, many string) string {
	if len(list) == 1 {
		return one
	}
	return many
}

// finding is a problem that needs attention, with a link to details.
type finding struct{ Class, Text, Link, LinkText string }

// Findings lists the node's warnings and the slow nodes, failures first. It omits what the status line says.
func (o overview) Findings() (list []finding) {
	explained := map[string]bool{} // the groups whose outage a warning describes
	for _, text := range o.Status.Warnings {
		w := parseWarning(text)
		f := finding{Class: "warn", Text: text}
		switch {
		case w.degraded && len(o.nodesIn(status.NodeUp)) < len(o.Members):
			continue
		case w.deadLetters:
			f.Link = recordsLink(admin.RecordDead, "")
			f.LinkText = "View dead letters"
		case w.failingRecords:
			if !w.mismatch {
				f.Text = failureSummary(o.failing)
			}
			f.Link = recordsLink(failingView, "")
			f.LinkText = "View records"
		case w.records:
			f.Link = recordsTab.Path
			f.LinkText = "View records"
		case o.member(w.node) != nil:
			f.Link = link("/node", w.node)
			f.LinkText = "View node"
		case o.group(w.group) != nil:
			f.Link = link("/group", w.group)
			f.LinkText = "View group"
			if w.outage {
				f.Class = "bad"
				explained[w.group] = true
			}
		}
		list = append(list, f)
	}

	for _, g := range o.Status.Health {
		if !g.Writable && !explained[g.Group] {
			list = append(list, finding{
				Class:    "bad",
				Text:     fmt.Sprintf("group %s: %s", g.Group, g.Why),
				Link:     link("/group", g.Group),
				LinkText: "View group",
			})
		}
	}
	if o.inMinority() {
		list = slices.Insert(list, 0, finding{
			Class: "bad",
			Text:  "this node may be partitioned from a healthy cluster. Look at another node's console before you act",
		})
	}

	for _, n := range o.Slow {
		list = append(list, finding{
			Class:    "warn",
			Text:     n.Text,
			Link:     "/hour?node=" + url.QueryEscape(n.Node),
			LinkText: "View metrics",
		})
	}
	// The class "bad" sorts before "warn".
	slices.SortStableFunc(list, func(a, b finding) int { return strings.Compare(a.Class, b.Class) })
	return list
}

// Restarts says which nodes may be restarted.
func (o overview) Restarts() string {
	up := o.nodesIn(status.NodeUp)
	free := slices.DeleteFunc(slices.Clone(up), func(id string) bool {
		return len(o.Status.RestartObstacles(id, 1)) > 0
	})
	switch {
	case !o.Status.Healthy:
		return "Resolve the failure before you restart a running node."
	case len(free) == 0:
		return "No node is safe to restart."
	case len(free) < len(up):
		safe := pick(free, " is safe to restart.", " are safe to restart, one at a time.")
		return "Only " + andList(free) + safe + restartHint(o.Slow, "")
	}
	return "Any node is safe to restart, one at a time." + restartHint(o.Slow, "")
}
