package route

import (
	"context"
	"slices"
	"time"

	"phonond/cluster/internal/tasks"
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
	nodes := []string{r.peers.Self}
	for _, region := range r.cfg.Metadata.Regions() {
		nodes = append(nodes, r.cfg.Metadata.LeaderCandidates(region)...)
	}
	slices.Sort(nodes)
	killed := tasks.Map(slices.Compact(nodes), func(node string) bool {
		if r.peers.Silent(node) {
			return false
		}
		out, err := r.peers.CallOnce(ctx, node, methodKill, nil)
		return err == nil && len(out) > 0
	})
	if !slices.Contains(killed, true) {
		return resp.ErrNotBusy
	}
	return resp.OK
}

// serveKill kills the slow scripts on this node.
func (r *Router) serveKill([]byte) (out []byte, _ error) {
	for _, g := range r.cfg.Groups.All() {
		if g.Scripts().Kill() > 0 {
			out = []byte{1}
		}
	}
	return out, nil
}
