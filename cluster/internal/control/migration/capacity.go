package migration

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"

	"phonond/cluster/internal/group/groupapi"
	"phonond/cluster/internal/peer/rpc"
	"phonond/cluster/internal/tasks"
	"phonond/cluster/status"
	"phonond/fsm"
	"phonond/fsm/system"
)

// Check returns an error if the migration planned in s, which has not started yet, could not complete under
// current conditions.
func (m *Migrator) Check(ctx context.Context, s *system.State) error {
	if down := m.queryLeaders(ctx, 0).Unreachable; len(down) > 0 {
		return fmt.Errorf("a migration needs all groups, but group %s has no reachable leader: see phononctl status",
			strings.Join(down, ", "))
	}
	before, err := newTable(0, s.KeyPlacement())
	if err != nil {
		return err
	}

	var mu sync.Mutex
	arriving := map[string]int64{}
	leaving := map[string]int64{}
	err = forEach(before.Owners(s.RegionNames()), func(from string) error {
		sizes, err := m.sizesFrom(ctx, s, from)
		mu.Lock()
		defer mu.Unlock()
		for to, size := range sizes {
			arriving[to] += size
			leaving[from] += size
		}
		return err
	})
	if err != nil {
		return err
	}
	return m.Survey.CheckMigration(arriving, leaving)
}

// sizesFrom returns the bytes that would leave a group, by destination. It calls all nodes, and only the
// group's leader replies.
func (m *Migrator) sizesFrom(ctx context.Context, s *system.State, from string) (map[string]int64, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	nodes := s.NodeIDs()
	q := sizesRequest{Group: from, Places: planOf(s)}
	answers := tasks.Race(nodes, func(node string) map[string]int64 {
		sizes, _ := rpc.CallJSON[map[string]int64](ctx, m.Peers, node, "move-sizes", q)
		return sizes
	})
	for range nodes {
		if sizes := <-answers; sizes != nil {
			return sizes, nil
		}
	}
	return nil, fmt.Errorf("timed out waiting for the leader of group %s to measure its keys: try again", from)
}

type sizesRequest struct {
	Group  string
	Places migrationPlan
}

// sizesSample is how many keys per database are measured. The rest is extrapolated.
const sizesSample = 1 << 20

func (m *Migrator) localSizes(q sizesRequest) (map[string]int64, error) {
	g := m.Groups.All()[q.Group]
	if g == nil || !g.IsLeader() {
		return nil, groupapi.ErrNotLeader
	}
	places, err := q.Places.places(0)
	if err != nil {
		return nil, err
	}
	var content fsm.Backup
	g.View(func(machine fsm.State) { content = machine.Backup() })
	return content.OutgoingBytes(places, sizesSample), nil
}

// largeChunk is the size from which the chunks in flight might not fit even on a disk that is not low.
const largeChunk = 1 << 20

// checkCapacity returns an error if the destination group cannot store size bytes, in which case the source
// must keep serving the keys. A group that receives no keys only needs to be writable. A rollback may use a low
// disk and exceed max_memory, but must not fill the disk.
func (m *migration) checkCapacity(name string, size int64) error {
	if size == 0 {
		// A no-op write, to check that the group is writable.
		_, err := m.probe(name, "move.open", m.attempt(name), m.from.Name(), "0")
		return err
	}
	_, err := m.probe(name, "move.room")
	why, noSpace := errors.AsType[*groupapi.NoSpaceError](err)
	lowDisk := noSpace && why.Level == status.SpaceLow
	tolerated := m.returning && (lowDisk || errors.Is(err, groupapi.ErrNoMemory))
	switch {
	case err == nil && size < largeChunk:
		return nil
	case err == nil || tolerated:
		return m.fitsOnDisks(name, size)
	}
	return err
}

// diskFactor bounds the disk space that a chunk takes, as a multiple of its size: in the log, whose pages are
// half full, and in a snapshot.
const diskFactor = 4

// fitsOnDisks returns an error if a chunk would fill the disk of the group's leader, or of so many voters that
// no quorum remains.
func (m *migration) fitsOnDisks(name string, size int64) error {
	spec := m.State.Load().Group(name)
	var short []string
	fits := 0
	leaderFits := false
	quorumFits := m.queryReplicas(m.Tasks.Ctx, spec, func(node string, s status.Status) bool {
		switch {
		case s.Group == "" || !slices.Contains(s.Voters, node):
		case s.Space.Room < diskFactor*uint64(size):
			short = append(short, node)
		default:
			fits++
			leaderFits = leaderFits || s.Serving
		}
		return s.Group != "" && leaderFits && fits > len(s.Voters)/2
	})
	if quorumFits || len(short) == 0 {
		return nil
	}
	slices.Sort(short)
	return fmt.Errorf("group %s: the next %d KiB of keys would fill the disk of %s",
		name, size>>10, strings.Join(short, ", "))
}
