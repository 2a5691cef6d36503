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
	reportInterval = time.Second
	// saveInterval is how often a node saves the positions reported by others.
	saveInterval = 10 * time.Second
	// finalReportTimeout bounds the last position report of a stopping node.
	finalReportTimeout = 500 * time.Millisecond
)

// ReportPositions periodically reports this node's position and saves those of the others, until the node
// stops.
func (m *Membership) ReportPositions() {
	confirmed := map[string]nodePosition{}
	saved := time.Now()
	for m.Tasks.Pause(reportInterval, false) {
		m.report(m.Tasks.Ctx, confirmed)
		if time.Since(saved) < saveInterval || m.DiskFull() {
			continue
		}
		saved = time.Now()
		m.savePositions()
	}
}

// ReportFinalPosition reports the position of a stopping node.
func (m *Membership) ReportFinalPosition(ctx context.Context) {
	if ctx.Err() != nil {
		return // the node was killed
	}
	ctx, cancel := context.WithTimeout(ctx, finalReportTimeout)
	defer cancel()
	m.report(ctx, map[string]nodePosition{})
	m.savePositions()
}

func (m *Membership) savePositions() {
	if err := m.Positions.save(); err != nil {
		m.Log.Warn("failed to save the positions of the other nodes", "error", err)
	}
}

// report sends this node's position to every node that has not confirmed it yet. confirmed holds the last
// position that each node confirmed.
func (m *Membership) report(ctx context.Context, confirmed map[string]nodePosition) {
	now := nodePosition{}
	for name, g := range m.Groups() {
		if at, ok := g.Position(); ok {
			now[placement.ReplicaDir(name, g.Replica())] = at
		}
	}
	m.Positions.advanceLocal(now)
	state := m.State.Load()
	text, err := json.Marshal(positionReport{m.Self().Identity, now, state.Version()})
	if err != nil {
		panic(err) // this type can always be encoded
	}
	ctx, cancel := context.WithTimeout(ctx, reportInterval)
	defer cancel()
	var mu sync.Mutex
	var wg sync.WaitGroup
	for _, node := range state.Nodes {
		mu.Lock()
		knows := maps.Equal(confirmed[node.ID], now)
		mu.Unlock()
		if knows || node.ID == m.Self().ID {
			continue
		}
		wg.Go(func() {
			if _, err := m.Peers.Call(ctx, node.ID, "position", text); err == nil {
				mu.Lock()
				defer mu.Unlock()
				confirmed[node.ID] = now
			}
		})
	}
	wg.Wait()
}

// positionReport is the request of the "position" RPC.
type positionReport struct {
	Identity       string       `json:"seat"`
	Position       nodePosition `json:"reach"`
	system.Version              // of the sender's metadata
}
