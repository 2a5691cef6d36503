package route

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"phonond/redisproto/resp"
)

// methodKill is the RPC that kills a node's slow scripts. The reply is empty if there were none.
const methodKill = "kill-scripts"

// killTimeout is how long SCRIPT KILL waits for other nodes.
const killTimeout = 2 * time.Second

// killScripts executes SCRIPT KILL: it aborts the slow scripts on all nodes, discarding their changes.
func (r *Router) killScripts(ctx context.Context) resp.Value {
	ctx, cancel := context.WithTimeout(ctx, killTimeout)
	defer cancel()
	var killed atomic.Bool
	called := map[string]bool{}
	var wg sync.WaitGroup
	kill := func(node string) {
		if called[node] {
			return
		}
		called[node] = true
		wg.Go(func() {
			if out, err := r.peers.Call(ctx, node, methodKill, nil); err == nil && len(out) > 0 {
				killed.Store(true)
			}
		})
	}
	kill(r.peers.Self)
	for _, region := range r.cfg.Regions() {
		for _, node := range r.cfg.Replicas(region) {
			kill(node)
		}
	}
	wg.Wait()
	if !killed.Load() {
		return resp.ErrNotBusy
	}
	return resp.OK
}

// serveKill kills the slow scripts on this node.
func (r *Router) serveKill([]byte) (out []byte, _ error) {
	for _, g := range r.peers.Groups() {
		if g.KillScripts() > 0 {
			out = []byte{1}
		}
	}
	return out, nil
}
