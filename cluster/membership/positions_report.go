package membership

import (
	"context"
	"encoding/json"
	"maps"
	"sync"
	"time"

	"phonond/cluster/placement"
	"phonond/fsm/system"
)

const (
	// tellEvery is how often a node sends its position to the other nodes, if it has changed.
	tellEvery = time.Second
	// keepEvery is how often a node writes to its disk the positions that others have reported.
	keepEvery = 10 * time.Second
	// lastTime is how long a stopping node may take to send its last position.
	lastTime = 500 * time.Millisecond
)

// TellPositions reports the position of this node again and again, and saves the positions of the
// others.
func (m *Membership) TellPositions() {
	told := map[string]reach{}
	saved := time.Now()
	for m.Tasks.Pause(tellEvery, false) {
		m.tell(m.Tasks.Ctx, told)
		if time.Since(saved) < keepEvery || m.DiskFull() {
			continue
		}
		saved = time.Now()
		m.keepPositions()
	}
}

// TellLast reports the last position of a node that stops.
func (m *Membership) TellLast(ctx context.Context) {
	if ctx.Err() != nil {
		return // the node was killed
	}
	ctx, cancel := context.WithTimeout(ctx, lastTime)
	defer cancel()
	m.tell(ctx, map[string]reach{})
	m.keepPositions()
}

func (m *Membership) keepPositions() {
	if err := m.Positions.save(); err != nil {
		m.Log.Warn("could not save the positions of the other nodes", "error", err)
	}
}

// tell reports the position of this node to every node that has not confirmed it yet. told has the
// positions that were confirmed, by node.
func (m *Membership) tell(ctx context.Context, told map[string]reach) {
	now := reach{}
	for name, g := range m.Groups() {
		if at, ok := g.Position(); ok {
			now[placement.ReplicaDir(name, g.Replica())] = at
		}
	}
	m.Positions.told(now)
	state := m.State.Load()
	text, err := json.Marshal(statement{m.Self().Identity, now, state.Version()})
	if err != nil {
		panic(err) // this type can always be encoded
	}
	ctx, cancel := context.WithTimeout(ctx, tellEvery)
	defer cancel()
	var mu sync.Mutex
	var telling sync.WaitGroup
	for _, node := range state.Nodes {
		mu.Lock()
		knows := maps.Equal(told[node.ID], now)
		mu.Unlock()
		if knows || node.ID == m.Self().ID {
			continue
		}
		telling.Go(func() {
			if _, err := m.Peers.Call(ctx, node.ID, "position", text); err == nil {
				mu.Lock()
				defer mu.Unlock()
				told[node.ID] = now
			}
		})
	}
	telling.Wait()
}

// statement is the position that a node reports of itself.
type statement struct {
	Seat           string `json:"seat"`
	Reach          reach  `json:"reach"`
	system.Version        // of the state of the system group that the node knows
}
