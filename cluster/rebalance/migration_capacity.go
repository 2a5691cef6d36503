package rebalance

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"

	"phonond/cluster/group"
	"phonond/cluster/rpc"
	"phonond/cluster/storage"
	"phonond/fsm"
	"phonond/fsm/system"
)

// Check returns an error if the move of a state, which has not begun, could not be completed as things are.
func (m *Moves) Check(ctx context.Context, s *system.State) error {
	if down := m.askLeaders(ctx, 0).Unreachable; len(down) > 0 {
		return fmt.Errorf("a move needs all groups, and group %s has no leader that can be reached: see phononctl status", strings.Join(down, ", "))
	}
	before, err := newTable(0, s.KeyPlacement())
	if err != nil {
		return err
	}
	var mu sync.Mutex
	arriving, leaving := map[string]int64{}, map[string]int64{}
	if err := forEach(before.Owners(s.RegionNames()), func(from string) error {
		sizes, err := m.sizesFrom(ctx, s, from)
		mu.Lock()
		defer mu.Unlock()
		for to, size := range sizes {
			arriving[to] += size
			leaving[from] += size
		}
		return err
	}); err != nil {
		return err
	}
	return m.Survey.CheckMove(arriving, leaving)
}

// sizesFrom asks all nodes, of which the leader of the group answers.
func (m *Moves) sizesFrom(ctx context.Context, s *system.State, from string) (map[string]int64, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	nodes, q := s.NodeIDs(), sizesQuery{from, describe(s)}
	answers := make(chan map[string]int64, len(nodes))
	for _, node := range nodes {
		go func() {
			sizes, _ := rpc.CallJSON[map[string]int64](ctx, m.Peers, node, "move-sizes", q)
			answers <- sizes
		}()
	}
	for range nodes {
		if sizes := <-answers; sizes != nil {
			return sizes, nil
		}
	}
	if s.Features < system.FeatureMerge { // the leader may run a release that cannot measure
		return nil, nil
	}
	return nil, fmt.Errorf("the leader of group %s did not say in time how large its keys are: try again", from)
}

type sizesQuery struct {
	Group  string
	Places placesText
}

// sizesSample is how many keys of a database are measured. The sizes of the others are extrapolated.
const sizesSample = 1 << 20

func (m *Moves) sizesHere(q sizesQuery) (map[string]int64, error) {
	g := m.Groups()[q.Group]
	if g == nil || !g.IsLeader() {
		return nil, group.ErrNotLeader
	}
	places, err := q.Places.places(0)
	if err != nil {
		return nil, err
	}
	var content *fsm.Backup
	g.View(func(machine *fsm.Machine) { content = machine.Backup() })
	return content.OutgoingBytes(places, sizesSample), nil
}

// largePiece is the size from which a piece may not fit on a disk that is not low yet.
const largePiece = 4 * pieceBytes

// room returns an error if keys of some size must not be closed for a group, because it would not store them. A group that gets no keys
// only has to open the slots. Keys that return may use a low disk and exceed max_memory, but must not fill the disk.
func (m *mover) room(name string, size int64) error {
	if size == 0 {
		return m.tell(name, "move.open", m.number(), m.from.Name(), "0") // a write that changes nothing
	}
	err := m.tell(name, "move.room")
	why, noSpace := errors.AsType[*group.NoSpaceError](err)
	switch {
	case err == nil && size < largePiece:
		return nil
	case err == nil, m.returning && (noSpace && why.Level == storage.SpaceLow || errors.Is(err, group.ErrNoMemory)):
		return m.fitsOnDisks(name, size)
	}
	return err
}

// diskFactor is how many times its size a piece may take on a disk: in the log, whose pages are half full, and in a snapshot.
const diskFactor = 4

// fitsOnDisks returns an error if a piece would fill the disk of a group's leader, or those of so many voters that no quorum is left.
func (m *mover) fitsOnDisks(name string, size int64) error {
	spec := m.State.Load().Group(name)
	var short []string
	fits, leaderFits := 0, false
	if m.askReplicas(m.Tasks.Ctx, spec, func(node string, s group.Status) bool {
		switch {
		case s.Group == "" || !slices.Contains(s.Voters, node):
		case s.Space.Room < diskFactor*uint64(size):
			short = append(short, node)
		default:
			fits, leaderFits = fits+1, leaderFits || s.Serving
		}
		return s.Group != "" && leaderFits && fits > len(s.Voters)/2
	}) || len(short) == 0 {
		return nil
	}
	slices.Sort(short)
	return fmt.Errorf("group %s: the next %d KiB of keys would fill the disk of %s", name, size>>10, strings.Join(short, ", "))
}
