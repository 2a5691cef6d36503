package admin

import (
	"context"

	"phonond/client/internal/wire"
)

// AcceptGuardTable ends a mismatch between the cluster and the table of package sqlguard. The resource's refused record
// is stored at its next attempt, or becomes a dead letter if it is possibly stored. Either way, this cluster takes the
// table over for all resources, or shares it with a cluster of another origin that has taken it from this one.
// It returns the record's generation, or redis.Nil if the resource has no refused record.
func (a Admin) AcceptGuardTable(ctx context.Context, resource string) (uint64, error) {
	n, err := wire.Number(a.conn.Do(ctx, "REF.RESOLVE", resource))
	return uint64(n), err
}
