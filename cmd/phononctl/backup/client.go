package backup

import (
	"context"

	"phonond/client/admin"
)

// Client is a job's view of a [client.Client]. Naming that type here would compile go-redis's methods again: see
// "Build time" in docs/develop/contributing.md.
type Client interface {
	Conn
	Admin
}

// Conn is the part of [client.Client] that sends commands. A job leaves closing it to its caller.
type Conn interface {
	Do(ctx context.Context, args ...any) (any, error)
	Close() error
}

// Admin is the part of [admin.Admin] that jobs use.
type Admin interface {
	Status(context.Context) (admin.Status, error)
	Regions(context.Context) ([]admin.Region, error)
	Places(context.Context) (admin.Places, error)
}

// WithAdmin is met by *[client.Client], whose A is [admin.Admin].
type WithAdmin[A Admin] interface {
	Conn
	Admin() A
}

// ClientOf adapts a *[client.Client].
func ClientOf[A Admin](c WithAdmin[A]) Client {
	return struct {
		Conn
		Admin
	}{c, c.Admin()}
}
