package route

import (
	"context"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"phonond/cluster/internal/group"
	"phonond/cluster/internal/placement"
	"phonond/fsm"
	"phonond/redisproto/command"
)

// threeVoters describes groups of three voters.
type threeVoters struct {
	Metadata
	generations map[string]uint64
}

func (m threeVoters) Generation(name string) uint64 { return m.generations[name] }
func (threeVoters) Voters(string) []string          { return []string{"a", "b", "c"} }

type withoutReplicas struct{ group.Local }

func (withoutReplicas) All() map[string]*group.Group { return nil }

// writeNoter returns a router without peers, in which the keys w:* belong to west, and all others to east.
func writeNoter(t testing.TB, generations map[string]uint64) *Router {
	all := []placement.Range{{First: 0, Last: placement.SlotCount - 1, Region: "east"}}
	table, err := NewTable(1, all, nil, []placement.Rule{{Prefix: "w:", Region: "west"}})
	if err != nil {
		t.Fatal(err)
	}
	r := &Router{cfg: Config{
		Table:    new(atomic.Pointer[Table]),
		Groups:   withoutReplicas{},
		Metadata: threeVoters{generations: generations},
		Commands: fsm.DataCommands(),
	}}
	r.cfg.Table.Store(table)
	return r
}

func noteWrite(r *Router, written *command.Written, line string) {
	call := r.cfg.Commands.Call(strings.Fields(line)...)
	r.NoteWrite(written, call.Spec, call.Args)
}

func TestWriteIsNotedInEachOfItsGroups(t *testing.T) {
	r := writeNoter(t, nil)
	for line, want := range map[string]string{
		"SET k v": "east", "SET w:k v": "west", "DEL k w:k w:l": "east west", "FLUSHALL": "east west",
		"EVAL x 0": "east", "EVAL x 1 w:k": "west",
	} {
		var written command.Written
		noteWrite(r, &written, line)
		var names []string
		for _, g := range written {
			names = append(names, g.Name)
		}
		if slices.Sort(names); strings.Join(names, " ") != want {
			t.Errorf("%s is noted in %v, want %s", line, names, want)
		}
	}
}

func TestNoReplicaCountsForAWriteThatARecoveryMayHaveLost(t *testing.T) {
	generations := map[string]uint64{}
	r := writeNoter(t, generations)
	var east, west command.Written
	noteWrite(r, &east, "SET k v")
	noteWrite(r, &west, "SET w:k v")
	generations["west"] = 1
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	if got := r.AssuredReplicas(west) + r.AwaitReplicas(ended, west, 1, false); got != 0 {
		t.Errorf("%d replicas count in the recovered group", got)
	}
	if got := r.AssuredReplicas(east); got != 1 {
		t.Errorf("%d replicas count in another group, want 1", got)
	}
	noteWrite(r, &west, "SET k v")
	if got := r.AssuredReplicas(west); got != 1 {
		t.Errorf("%d replicas count after the next write, want 1", got)
	}
}

func TestQuorumCountsWithoutAReplicaOrAPeer(t *testing.T) {
	r := writeNoter(t, nil)
	var written command.Written
	noteWrite(r, &written, "DEL k w:k")
	if got := r.AssuredReplicas(written); got != 1 {
		t.Errorf("%d replicas count, want 1", got)
	}
}

func BenchmarkNoteWrite(b *testing.B) {
	r := writeNoter(b, nil)
	call := r.cfg.Commands.Call("SET", "user:12345", "v")
	var written command.Written
	b.ReportAllocs()
	for b.Loop() {
		r.NoteWrite(&written, call.Spec, call.Args)
	}
}
