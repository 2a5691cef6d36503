package backup

import (
	"cmp"
	"context"
)

// sendSource tells the cluster whose backup it is restoring, so that it can take over that cluster's mirrors. With an
// older node, or a user who lacks the permission, the restore goes ahead and the mirrors stay refused.
func (j *Job) sendSource(ctx context.Context, id string, h Header) error {
	if h.ClusterID == "" {
		return nil
	}
	args := []any{"SOURCE", id, h.ClusterID, cmp.Or(h.OriginID, h.ClusterID)}
	if len(h.Missing) > 0 {
		args = append(args, "PARTIAL")
	}
	if _, err := j.step(ctx, args...); !unknownCommand(err) && !denied(err) {
		return err
	}
	return nil
}
