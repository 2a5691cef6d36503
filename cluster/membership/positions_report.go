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
	// reportInterval is how often a node sends its position to the other nodes, if it has changed.
	tellEvery = time.Second
	// saveInterval is how often a node saves the positions reported by others.
	keepEvery = 10 * time.Second
	// finalReportTimeout bounds the last position report of a stopping node.
	lastTime = 500 * time.Millisecond
)

// ReportPositions periodically reports this node's position and saves those of the others, until the node
// stops.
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

// ReportFinalPosition reports the position of a stopping node.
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
		m.Log.Warn("failed to save the positions of the other nodes", "error", err)
	}
}

// report sends this node's position to every node that has not confirmed it yet. confirmed holds the last
// position that each node confirmed.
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

// positionReport is the request of the "position" RPC.
type statement struct {
	Seat           string `json:"seat"`
	Reach          reach  `json:"reach"`
	system.Version        // of the sender's metadata
}
