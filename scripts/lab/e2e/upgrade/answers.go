package upgrade

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"phonond/redisproto/feature"
	"phonond/scripts/harness/proctest"
)

// settleTime bounds how long nodes may disagree after a restart.
const settleTime = 30 * time.Second

// progress is the state of an upgrade, as phononctl prints it.
type progress struct {
	BackTo string `json:"back_to"`
	Held   bool
	Behind []string
}

// ask runs the current phononctl against a node, and decodes its output.
func ask[T any](ctx context.Context, r *rolling, n *proctest.Node, args ...string) (reply T, err error) {
	out, err := r.phononctl(ctx, n, args...)
	if err == nil {
		err = json.Unmarshal(out, &reply)
	}
	return reply, err
}

// changeHold runs "phononctl upgrade hold" or "finish" through a node, and checks the state that it prints.
func (r *rolling) changeHold(ctx context.Context, n *proctest.Node, verb string) error {
	r.held = verb == "hold"
	got, err := ask[progress](ctx, r, n, "upgrade", verb)
	if err != nil {
		return err
	}
	if got.Held != r.held || got.BackTo == "" && !r.ended {
		return fmt.Errorf("upgrade %s through node %s prints %+v", verb, n.ID, got)
	}
	fmt.Printf("%d nodes: %s through %s: nodes can be downgraded to release %q\n",
		len(r.cluster.Nodes()), verb, n.ID, got.BackTo)
	return nil
}

// holdThroughOldNode holds the upgrade, ends the hold, and holds it again, through a node of the old release.
func (r *rolling) holdThroughOldNode(ctx context.Context) error {
	old := r.cluster.Node(r.running(r.from)[0])
	for _, verb := range []string{"hold", "finish", "hold"} {
		if err := r.changeHold(ctx, old, verb); err != nil {
			return err
		}
		if err := r.checkAnswers(ctx); err != nil {
			return fmt.Errorf("after upgrade %s: %w", verb, err)
		}
	}
	return nil
}

// running returns the sorted names of the nodes that run a binary.
func (r *rolling) running(program string) (ids []string) {
	for _, n := range r.cluster.Nodes() {
		if n.Program == program {
			ids = append(ids, n.ID)
		}
	}
	slices.Sort(ids)
	return ids
}

// checkAnswers checks that phononctl tells the truth about the upgrade through every node.
func (r *rolling) checkAnswers(ctx context.Context) error {
	var want progress
	if len(r.running(r.to)) > 0 && !r.ended && r.oldLevel < feature.Highest {
		want = progress{BackTo: feature.Release(int(r.oldLevel)), Held: r.held, Behind: r.running(r.from)}
	}
	return proctest.Within(ctx, settleTime, func() error {
		var views []string
		for _, n := range r.cluster.Nodes() {
			if err := r.checkProgress(ctx, n, want); err != nil {
				return fmt.Errorf("through node %s: %w", n.ID, err)
			}
			view, err := r.viewThrough(ctx, n)
			if err != nil {
				return fmt.Errorf("through node %s: %w", n.ID, err)
			}
			views = append(views, view)
		}
		if len(slices.Compact(slices.Clone(views))) > 1 {
			return fmt.Errorf("members or may-restart depends on the node:\n%s", strings.Join(views, "\n"))
		}
		return nil
	})
}

// checkProgress checks what "phononctl upgrade" and "phononctl status" print through a node.
func (r *rolling) checkProgress(ctx context.Context, n *proctest.Node, want progress) error {
	got, err := ask[progress](ctx, r, n, "upgrade")
	if err != nil {
		return err
	}
	slices.Sort(got.Behind)
	if got.BackTo != want.BackTo || got.Held != want.Held || !slices.Equal(got.Behind, want.Behind) {
		return fmt.Errorf("upgrade prints %+v, want %+v", got, want)
	}
	status, err := ask[progress](ctx, r, n, "status")
	if err == nil && status.BackTo != want.BackTo {
		err = fmt.Errorf("status names the rollback release %q, want %q", status.BackTo, want.BackTo)
	}
	return err
}

// viewThrough describes what "phononctl members" and "phononctl node may-restart" print through a node.
func (r *rolling) viewThrough(ctx context.Context, n *proctest.Node) (string, error) {
	members, err := ask[[]struct{ ID, Status, Version string }](ctx, r, n, "members")
	if err != nil {
		return "", err
	}
	view := fmt.Sprint(members)
	for _, m := range members {
		out, err := r.phononctl(ctx, n, "node", "may-restart", m.ID)
		var verdict struct {
			May bool `json:"may_restart"`
		}
		if json.Unmarshal(out, &verdict) != nil { // a "no" is an error too, but has output
			return "", fmt.Errorf("no verdict on a restart of node %s: %w", m.ID, err)
		}
		view += fmt.Sprintf(", may restart %s: %t", m.ID, verdict.May)
	}
	return view, nil
}
