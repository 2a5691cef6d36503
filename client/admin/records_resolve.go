package admin

import (
	"context"

	"phonond/client/internal/wire"
)

// AcceptGuardTable ends a mismatch between the cluster and the table of package sqlguard. The resource's refused record
// is stored at its next attempt, even if the other cluster has stored it too, and that admits this cluster to the table
// for all resources. It returns the record's generation, or redis.Nil if the resource has no refused record.
func (a Admin) AcceptGuardTable(ctx context.Context, resource string) (uint64, error) {
	n, err := wire.Number(a.conn.Do(ctx, "REF.RESOLVE", resource))
	return uint64(n), err
}
