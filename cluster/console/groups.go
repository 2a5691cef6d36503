package console

import (
	"context"
	"errors"
	"net/url"
	"strings"

	"phonond/client"
)

func readGroup(ctx context.Context, admin *user, q url.Values) (any, error) {
	groups, err := admin.Groups(ctx)
	for _, g := range groups {
		if g.Group == q.Get("name") {
			return g, err
		}
	}
	if err == nil {
		err = errors.New("no such group")
	}
	return client.Group{}, err
}

// transferLeader transfers a group's leadership to the chosen node.
func transferLeader(ctx context.Context, admin *user, f url.Values) (string, error) {
	return "Node " + f.Get("node") + " leads the group.", admin.TransferLeader(ctx, f.Get("name"), f.Get("node"))
}

// node is the data of the node page.
type node struct {
	Member client.Member
	Needed []string // reasons why it must not be restarted
	Leads  []string // the groups that it leads
	Slow   []slowNode
	Hint   string // advice to follow before a restart
	Events eventLog
}

func readNode(ctx context.Context, admin *user, q url.Values) (any, error) {
	o, err := readOverview(ctx, admin, nil)
	all := o.(overview)
	var n node
	for _, m := range all.Members {
		if m.ID == q.Get("name") {
			n.Member = m
		}
	}
	if n.Member.ID == "" {
		return n, errors.Join(err, errors.New("no such node"))
	}
	n.Needed, n.Leads = all.Status.Needs(n.Member.ID), ledBy(all.Groups, n.Member.ID)
	n.Events = events(all.History, n.Member.ID)
	n.Hint, n.Slow = restartHint(all.Slow, n.Member.ID), slowOn(all.Slow, n.Member.ID)
	return n, err
}

func ledBy(groups []client.Group, node string) (names []string) {
	for _, g := range groups {
		if g.Leader == node {
			names = append(names, g.Group)
		}
	}
	return names
}

// transferAllLeaderships transfers the leadership of every group that a node leads.
func transferAllLeaderships(ctx context.Context, admin *user, f url.Values) (string, error) {
	groups, err := admin.Groups(ctx)
	if err != nil {
		return "", err
	}
	names := ledBy(groups, f.Get("name"))
	if len(names) == 0 {
		return "", errors.New("this node leads no group")
	}
	for i, name := range names {
		if err := admin.TransferLeader(ctx, name, ""); err != nil {
			if i > 0 {
				return "Transferred leadership of " + strings.Join(names[:i], ", ") + ", but not " + name + ": " + err.Error(), nil
			}
			return "", err
		}
	}
	return "Transferred leadership of " + strings.Join(names, ", ") + ".", nil
}
