// Package admin inspects and operates a phonond cluster, as phononctl and the console do. Programs that take locks or
// count events use package client, which also provides the connection:
//
//	status, err := c.Admin().Status(ctx) // c is a *client.Client
//
// The methods of [Admin] cover these areas:
//
//   - nodes and health: [Admin.Status], [Admin.Members], [Admin.Regions], [Admin.Groups], [Admin.History]
//   - locks: [Admin.Lock] describes one, [Admin.Locks] scans all, and [Admin.TopLocks] ranks them
//   - sessions and references: [Admin.Sessions], [Admin.Resources], [Admin.References]
//   - what is not stored yet: [Admin.Records], [Admin.RetryRecord], [Admin.Aggregator]
//   - maintenance: [Admin.Upgrade], [Admin.TransferLeader], [Admin.Recover], [Admin.Mirror]
//
// Errors are those of client.Client.Do. If a reply is lost, only idempotent commands are sent again.
package admin

import (
	"context"

	"phonond/client/internal/wire"
)

// Admin is the administration API, as client.Client.Admin returns it. It is safe for concurrent use.
type Admin struct{ conn Conn }

// New returns an Admin that sends its commands to conn. Programs call client.Client.Admin instead.
func New(conn Conn) Admin { return Admin{conn} }

// Conn is a connection pool for one database. Package client implements it.
type Conn interface {
	// Do sends a command once.
	Do(ctx context.Context, args ...any) (any, error)
	// Read sends an idempotent command, and retries it if the reply is lost.
	Read(ctx context.Context, args ...any) (any, error)
	// Pipeline sends commands once, in one round trip. It returns a reply and an error for each.
	Pipeline(ctx context.Context, commands [][]any) ([]any, []error)
	// IsUnavailable reports whether an error of these methods means that the cluster gave no definite reply.
	IsUnavailable(err error) bool
	// DB returns the number of the database.
	DB() int
	// In returns the pool for another database.
	In(db int) Conn
}

// readAs sends an idempotent command and decodes its reply into a T.
func readAs[T any](ctx context.Context, conn Conn, args ...any) (T, error) {
	return wire.Decode[T](conn.Read(ctx, args...))
}
