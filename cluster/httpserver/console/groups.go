package console

import (
	"context"
	"errors"
	"fmt"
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
	Needed []string // reasons why the node must not be restarted
	Leads  []string // the groups that the node leads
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

// leavePreview lists the replica changes that removing a node would cause.
type leavePreview struct {
	Node  string
	Moves []string
}

func readLeave(ctx context.Context, admin *user, q url.Values) (any, error) {
	d := leavePreview{Node: q.Get("name")}
	v, err := admin.client.Do(ctx, "PHONON.NODE", "LEAVE", d.Node, "DRYRUN")
	list, _ := v.([]any)
	for _, line := range list {
		d.Moves = append(d.Moves, fmt.Sprint(line))
	}
	return d, err
}

// leave makes a node leave the cluster. The server rejects this if it would reduce fault tolerance.
func leave(ctx context.Context, admin *user, f url.Values) (string, error) {
	_, err := admin.client.Do(ctx, "PHONON.NODE", "LEAVE", f.Get("name"))
	return "The node is leaving. Do not shut it down until it has disappeared from the node list.", err
}

// moves is the data of the page on key and replica migrations.
type moves struct {
	client.Places
	ReplicasPaused bool
}

func readMoves(ctx context.Context, admin *user, _ url.Values) (any, error) {
	places, err := admin.Places(ctx)
	if err != nil {
		return moves{}, err
	}
	status, err := admin.Status(ctx)
	return moves{places, status.MembersPaused}, err
}

// pauseMoves pauses or resumes key migration or replica changes.
func pauseMoves(ctx context.Context, admin *user, f url.Values) (string, error) {
	command := map[string]string{"keys": "PHONON.PLACE", "replicas": "PHONON.NODE"}[f.Get("of")]
	verb := map[string]string{"pause": "PAUSE", "go on": "RESUME"}[f.Get("do")]
	if command == "" || verb == "" {
		return "", fmt.Errorf("invalid action %s for %s", f.Get("do"), f.Get("of"))
	}
	_, err := admin.client.Do(ctx, command, verb)
	if verb == "PAUSE" {
		return "No " + f.Get("of") + " move until you resume.", err
	}
	return "Resumed moving " + f.Get("of") + ".", err
}
