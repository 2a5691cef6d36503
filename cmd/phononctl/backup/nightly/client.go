package nightly

import (
	"context"

	"phonond/client"
	"phonond/cmd/phononctl/backup"
)

// Client is a [backup.Client] that can also take locks.
type Client struct {
	backup.Client
	openSession func(context.Context, client.ProcessOptions) (session, error)
}

// session is a job's view of a [client.Process]. Closing it releases its lock.
type session struct {
	tryLock func(ctx context.Context, key string) error
	close   func(context.Context) error
}

// process is met by *[client.Process], whose L is *[client.Lock].
type process[L any] interface {
	TryLock(ctx context.Context, key string, o client.LockOptions) (L, error)
	Close(context.Context) error
}

// ClientOf adapts a *[client.Client]. The type parameters keep that type out of this package, as in [backup.ClientOf].
func ClientOf[A backup.Admin, P process[L], L any](c interface {
	backup.WithAdmin[A]
	OpenProcess(context.Context, client.ProcessOptions) (P, error)
}) Client {
	open := func(ctx context.Context, o client.ProcessOptions) (session, error) {
		p, err := c.OpenProcess(ctx, o)
		if err != nil {
			return session{}, err
		}
		tryLock := func(ctx context.Context, key string) error {
			_, err := p.TryLock(ctx, key, client.LockOptions{})
			return err
		}
		return session{tryLock: tryLock, close: p.Close}, nil
	}
	return Client{Client: backup.ClientOf[A](c), openSession: open}
}
