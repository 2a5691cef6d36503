package rebalance

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"phonond/cluster/internal/group"
	"phonond/cluster/internal/tasks"
	"phonond/cluster/status"
	"phonond/fsm/system"
	"phonond/redisproto/resp"
)

const (
	// takeoverTimeout is how long the new leader has to start serving. Added to transferTimeout, pinTimeout and
	// rpc.Timeout, it must stay below the time that clients wait for a reply.
	takeoverTimeout      = 2 * time.Second
	takeoverPollInterval = 50 * time.Millisecond
)

// transferRequest is the request of the "transfer" RPC.
type transferRequest struct {
	Group string `json:"group"`
	To    string `json:"to"` // the target node; "" selects the best voter
}

// ErrUnknownOutcome is returned for a leadership transfer that may still succeed.
var ErrUnknownOutcome = resp.NewPrefixed("TIMEOUT", "unknown outcome")

// TransferGroup transfers the leadership of a group, wherever it is led, to the given voter, or to the best one
// if to is "". It returns nil once the new leader is serving. It pins a given voter outside the group's home
// region, and otherwise ends any pin.
func (l *Leader) TransferGroup(name, to string) error {
	if err := l.transferGroup(name, to); err != nil {
		return err
	}
	l.changePin(name, func(s *system.State, g *system.Group) {
		g.Pinned = ""
		if to != "" && !atHome(s, g, to) {
			g.Pinned = to
		}
	})
	return nil
}

// Failover transfers the leadership of a group to the best voter. It keeps any pin, so that a stop hook does not
// undo an operator's decision.
func (l *Leader) Failover(name string) error { return l.transferGroup(name, "") }

func (l *Leader) transferGroup(name, to string) error {
	spec := l.State.Load().Group(name)
	switch {
	case to != "" && !slices.Contains(spec.Voters, to):
		return fmt.Errorf("node %s is not a voter of group %s; its voters are %s",
			to, name, strings.Join(spec.Voters, ", "))
	case to != "" && !slices.Contains(spec.Leaders, to):
		return fmt.Errorf("node %s is in a witness region and cannot lead: choose one of %s",
			to, strings.Join(spec.Leaders, ", "))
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
		return fmt.Errorf("group %s has no leader to transfer from", name)
	case leader == to:
		return nil
	}
	if err := l.requestTransfer(leader, transferRequest{Group: name, To: to}); err != nil {
		return fmt.Errorf("leadership was not transferred: %w", err)
	}
	switch next := l.leaderAfter(term, name, spec.Voters); {
	case next == "":
		return fmt.Errorf("%w: no node has taken over from %s as leader of group %s yet: check phononctl groups",
			ErrUnknownOutcome, leader, name)
	case to != "" && next != to:
		return fmt.Errorf("node %s was elected to lead group %s, not node %s", next, name, to)
	}
	return nil
}

// requestTransfer asks a leader to transfer leadership. It returns an error only if that node replies that it
// failed; without a reply, the outcome is unknown.
func (l *Leader) requestTransfer(leader string, t transferRequest) error {
	ctx, cancel := context.WithTimeout(l.Tasks.Ctx, transferTimeout)
	defer cancel()
	in, err := json.Marshal(t)
	if err != nil {
		return err
	}
	// The reply is the text of the leader's error, or empty on success.
	if out, err := l.Peers.CallOnce(ctx, leader, "transfer", in); err == nil && len(out) > 0 {
		return errors.New(string(out))
	}
	return nil
}

// leaderAfter waits for a serving leader of the group in a later term. It returns "" after takeoverTimeout.
func (l *Leader) leaderAfter(term uint64, name string, voters []string) string {
	ctx, cancel := context.WithTimeout(l.Tasks.Ctx, takeoverTimeout)
	defer cancel()
	tookOver := func(s status.Status) bool { return s.Group == name && s.Serving && s.Term > term }
	found := make(chan string, len(voters))
	for _, id := range voters {
		go func() {
			for ctx.Err() == nil {
				all, _ := l.Survey.Node(ctx, id)
				if slices.ContainsFunc(all, tookOver) {
					found <- id
					return
				}
				tasks.Sleep(ctx, takeoverPollInterval)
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

// handleTransfer handles the "transfer" RPC.
func (l *Leader) handleTransfer(t transferRequest) error {
	g := l.Groups.All()[t.Group]
	if g == nil || !g.IsLeader() {
		return errors.New("node " + l.Node + " is no longer the group's leader")
	}
	return l.transferAndWait(g, t.To)
}

// transferAndWait is like [Leader.Transfer], but waits for the outcome. It returns nil if this node is no
// longer the leader.
func (l *Leader) transferAndWait(g *group.Group, to string) error {
	// Leave time to report the error to the caller.
	ctx, cancel := context.WithTimeout(l.Tasks.Ctx, transferTimeout-time.Second)
	defer cancel()
	err := l.Transfer(ctx, g, to)
	// Another transfer is in progress, for example away from a slow disk.
	for errors.Is(err, group.ErrTransferring) && g.IsLeader() && ctx.Err() == nil {
		time.Sleep(takeoverPollInterval)
		err = l.Transfer(ctx, g, to)
	}
	// The transfer may still succeed; clients are served while this node waits to step down.
	if errors.Is(err, group.ErrTransferUnconfirmed) {
		awaitStepDown(ctx, g)
	}
	if !g.IsLeader() {
		return nil
	}
	return err
}

// awaitStepDown blocks until this node no longer leads g, or ctx is done.
func awaitStepDown(ctx context.Context, g *group.Group) {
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
