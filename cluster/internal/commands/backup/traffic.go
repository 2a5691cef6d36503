package backup

import (
	"context"
	"time"

	"phonond/cluster/internal/peer/rpc"
	"phonond/redisproto/resp"
)

// TrafficSummary describes the subcommand TRAFFIC. Both PHONON.IMPORT and PHONON.RESTORE have it, so that the
// permission for either kind of work includes it.
const TrafficSummary = "Returns how many commands on keys the clients of all nodes have sent in the last second, " +
	"apart from bulk work and polling."

// trafficTimeout is longer than a round trip between regions. A silent node delays the start of bulk work by this much.
const trafficTimeout = 400 * time.Millisecond

// Traffic implements the subcommand TRAFFIC: the commands per second to which bulk work yields. It omits the clients of
// nodes that do not answer.
func (c *Commands) Traffic([][]byte) resp.Value {
	rates := rpc.CallAll(c.Peers, func(ctx context.Context, node string) (int64, error) {
		ctx, cancel := context.WithTimeout(ctx, trafficTimeout)
		defer cancel()
		return rpc.CallJSON[int64](ctx, c.Peers, node, "traffic", nil)
	})
	var total int64
	for _, rate := range rates {
		total += rate
	}
	return resp.Int64(total)
}

func (c *Commands) handleTraffic(struct{}) (int64, error) {
	return c.Server.Get().Stats().Traffic.Sum(time.Now()), nil
}
