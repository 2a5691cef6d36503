package rebalance

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"phonond/cluster/group"
)

const (
	// takeoverTime is how long the next leader may take until it serves clients. Together with transferTimeout and
	// peers.Timeout it is less than clients wait for a reply.
	takeoverTime = 2 * time.Second
	takeoverLook = 50 * time.Millisecond
)

// transfer asks a leader to transfer its leadership.
type transfer struct {
	Group string `json:"group"`
	To    string `json:"to"` // "" for the best voter
}

// Give gives the lead of a group to a voter, or to the best one if to is "". It returns when that serves clients, or says why it
// does not.
func (l *Lead) Give(name, to string) error {
	spec := l.State.Load().Group(name)
	switch {
	case to != "" && !slices.Contains(spec.Voters, to):
		return fmt.Errorf("node %s is no voter of group %s, only %s", to, name, strings.Join(spec.Voters, ", "))
	case to != "" && !slices.Contains(spec.Leaders, to):
		return fmt.Errorf("node %s is in a witness region, which leads no group: choose %s", to, strings.Join(spec.Leaders, ", "))
	}
	leader, term := "", uint64(0)
	for _, g := range l.Survey.Groups() {
		for _, r := range g.Replicas {
			if g.Name == name && r.Node == g.Leader {
				leader, term = r.Node, r.Term
			}
		}
	}
	switch {
	case leader == "":
		return fmt.Errorf("group %s has no leader that could hand over", name)
	case leader == to:
		return nil
	}
	if err := l.askToHandOver(leader, transfer{name, to}); err != nil {
		return fmt.Errorf("the lead was not handed over: %w", err)
	}
	switch next := l.leaderAfter(term, name, spec.Voters); {
	case next == "":
		return fmt.Errorf("no other node than %s leads group %s yet: phononctl groups shows when one does", leader, name)
	case to != "" && next != to:
		return fmt.Errorf("node %s was elected to lead group %s, not node %s", next, name, to)
	}
	return nil
}

// askToHandOver asks a leader to transfer its leadership. It returns the reason if the node still leads. If the node does not
// answer, that is not known.
func (l *Lead) askToHandOver(leader string, t transfer) error {
	ctx, cancel := context.WithTimeout(l.Tasks.Ctx, transferTimeout)
	defer cancel()
	in, err := json.Marshal(t)
	if err != nil {
		return err
	}
	if out, err := l.Peers.Call(ctx, leader, "transfer", in); err == nil && len(out) > 0 {
		return errors.New(string(out))
	}
	return nil
}

// leaderAfter waits for a leader of a group in a later term that serves clients. It returns "" if there is none soon.
func (l *Lead) leaderAfter(term uint64, name string, voters []string) string {
	ctx, cancel := context.WithTimeout(l.Tasks.Ctx, takeoverTime)
	defer cancel()
	found := make(chan string, len(voters))
	for _, id := range voters {
		go func() {
			for ctx.Err() == nil {
				all, _ := l.Survey.Node(ctx, id)
				if slices.ContainsFunc(all, func(s group.Status) bool { return s.Group == name && s.Serving && s.Term > term }) {
					found <- id
					return
				}
				select {
				case <-time.After(takeoverLook):
				case <-ctx.Done():
				}
			}
		}()
	}
	select {
	case id := <-found:
		return id
	case <-ctx.Done():
		return ""
	}
}

// answerTransfer answers the question "transfer".
func (l *Lead) answerTransfer(t transfer) error {
	g := l.Groups()[t.Group]
	if g == nil || !g.IsLeader() {
		return errors.New("node " + l.Node + " does not lead the group any more")
	}
	return l.handOverNow(g, t.To)
}

// handOverNow transfers the leadership as [Lead.HandOver] does, and waits for the outcome. It returns nil if this node does not
// lead the group any more.
func (l *Lead) handOverNow(g *group.Group, to string) error {
	ctx, cancel := context.WithTimeout(l.Tasks.Ctx, transferTimeout-time.Second) // the node that asks should get the reason
	defer cancel()
	err := l.HandOver(ctx, g, to)
	for errors.Is(err, group.ErrTransferring) && g.IsLeader() && ctx.Err() == nil { // this node leaves a slow disk, for example
		time.Sleep(takeoverLook)
		err = l.HandOver(ctx, g, to)
	}
	if errors.Is(err, group.ErrTransferUnconfirmed) { // clients are served meanwhile
		awaitLoss(ctx, g)
	}
	if !g.IsLeader() {
		return nil
	}
	return err
}

// awaitLoss waits until this node does not lead a group any more, or ctx ends.
func awaitLoss(ctx context.Context, g *group.Group) {
	for {
		changed := g.LeaderChanged()
		if !g.IsLeader() {
			return
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return
		}
	}
}
