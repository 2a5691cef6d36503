package rebalance

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"phonond/cluster/group"
	"phonond/fsm/system"
)

// copied waits until the latest entries of some groups are also outside their home regions. A region that is lost must not take
// keys with it that were written long ago, and have just moved there.
func (m *mover) copied(groups map[string]int64) error {
	if m.uncopied {
		return nil
	}
	began := time.Now()
	defer func() { m.waited += time.Since(began) }()
	ctx, cancel := context.WithTimeout(m.Tasks.Ctx, copyTimeout)
	defer cancel()
	for name := range groups {
		if err := m.copiedAway(ctx, name); err != nil {
			return err
		}
	}
	return nil
}

// awaitCopies does the same before the old copies of keys are deleted. It gives up after [copyTimeout], because commands on all
// keys wait for that step.
func (m *mover) awaitCopies(groups map[string]int64) {
	if err := m.copied(groups); err != nil {
		m.uncopied = m.returning
		m.Log.Warn("some keys have moved without a copy outside their region", "group", m.from.Name(), "error", err)
	}
}

// copyTimeout is how long a piece waits for the copies of the one before.
const copyTimeout = 5 * time.Second

func (m *mover) copiedAway(ctx context.Context, name string) error {
	state := m.State.Load()
	spec := state.Group(name)
	if spec == nil {
		return nil
	}
	var away []string
	for _, id := range spec.Replicas() {
		if node := state.Node(id); node != nil && node.Region != spec.Home {
			away = append(away, id)
		}
	}
	want := uint64(0) // the last entry of the leader when this began
	for len(away) > 0 {
		logs := map[string]uint64{}
		if m.askReplicas(ctx, spec, func(node string, s group.Status) bool {
			if logs[node] = s.LastLog; want == 0 && s.Serving {
				want = s.LastLog
			}
			return want > 0 && slices.ContainsFunc(away, func(id string) bool { return logs[id] >= want })
		}) {
			return nil
		}
		if ctx.Err() != nil {
			return fmt.Errorf("group %s has no copy of its latest entries outside region %s, so that the loss of the region would take the keys that move: "+
				"start %s again, or phononctl node remove", name, spec.Home, strings.Join(away, " or "))
		}
		m.Tasks.Pause(retryCopies, false)
	}
	return nil
}

// retryCopies is the time between two looks at the logs of other nodes.
const retryCopies = 20 * time.Millisecond

// askReplicas asks the nodes with replicas of a group for their status, until enough returns true. The status is zero for a node that
// has not answered within a second. askReplicas returns false if enough never returns true.
func (m *mover) askReplicas(ctx context.Context, spec *system.Group, enough func(node string, s group.Status) bool) bool {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	nodes := spec.Replicas()
	type answer struct {
		node string
		group.Status
	}
	answers := make(chan answer, len(nodes))
	for _, id := range nodes {
		go func() {
			all, _ := m.Survey.Node(ctx, id)
			i := slices.IndexFunc(all, func(s group.Status) bool { return s.Group == spec.Name })
			if i < 0 {
				answers <- answer{node: id}
				return
			}
			answers <- answer{id, all[i]}
		}()
	}
	for range nodes {
		if a := <-answers; enough(a.node, a.Status) {
			return true
		}
	}
	return false
}
