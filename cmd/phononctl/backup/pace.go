package backup

import (
	"context"

	"phonond/cluster/shared/bulk"
	"phonond/fsm"
)

// itemCost is the work that a node has with any item, expressed in bytes: see [bulk.Split].
const itemCost = 64

// pacer returns the pacer of the job's restore. Backups are paced by the nodes.
func (j *Job) pacer() *bulk.Pacer {
	if j.pace == nil {
		j.pace = bulk.NewPacer(bulk.Loads, bulk.RemoteRate(j.Client.Do, "PHONON.RESTORE"))
	}
	return j.pace
}

// sendPaced passes items to send, in several parts if clients are active.
func (j *Job) sendPaced(ctx context.Context, items []fsm.BackupItem, send func([]fsm.BackupItem) error) error {
	cost := func(i fsm.BackupItem) int { return itemCost + len(i.Raw) }
	return bulk.Split(ctx, j.pacer(), items, cost, send)
}

// pacedStep is like [Job.step], but waits for its turn if clients are active.
func (j *Job) pacedStep(ctx context.Context, args ...any) (reply any, err error) {
	err = j.pacer().Do(ctx, func() error {
		reply, err = j.step(ctx, args...)
		return err
	})
	return reply, err
}
