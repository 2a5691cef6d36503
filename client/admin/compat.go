package admin

import "context"

// Up to 0.6.0, clients: programs call these methods.

// Foremost lists the top count locks and semaphores in the given sort order. If holder is not empty, it lists
// only those held or awaited by a client whose owner, address, name or session contains that text.
//
// Deprecated: Use [Admin.TopLocks].
func (a Admin) Foremost(ctx context.Context, by string, count int, holder string) ([]LockInfo, error) {
	return a.TopLocks(ctx, TopQuery{By: by, Count: count, Client: holder})
}

// Pending lists the resources whose final payload waits to be stored, and is not claimed by any process.
//
// Deprecated: Use [Admin.SomePending], which limits the size of the reply.
func (a Admin) Pending(ctx context.Context) (list []string, err error) {
	return readAs[[]string](ctx, a.conn, "REF.PENDING")
}

// MirrorVerified returns the last comparison of a region's Redis with each group.
//
// Deprecated: Use [Admin.MirrorComparisons].
func (a Admin) MirrorVerified(ctx context.Context, region string) ([]MirrorComparison, error) {
	return a.MirrorComparisons(ctx, region)
}
