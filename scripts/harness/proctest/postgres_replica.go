//go:build unix

package proctest

import (
	"context"
	"fmt"
)

// StartReplica copies the server, and starts the copy as an asynchronous streaming replica.
func (p *Postgres) StartReplica(ctx context.Context) (*Postgres, error) {
	replica := &Postgres{bin: p.bin, flags: p.flags}
	return replica.create(ctx, "pg_basebackup", "--pgdata=data", "--dbname="+p.URL("postgres"), "--checkpoint=fast",
		"--write-recovery-conf", "--no-sync", "--no-manifest")
}

// StopStreaming disconnects a replica from its primary, so that it lags ever further.
func (p *Postgres) StopStreaming(ctx context.Context) error {
	if _, err := p.Query(ctx, "ALTER SYSTEM SET primary_conninfo = ''"); err != nil {
		return err
	}
	if err := p.expect(ctx, "SELECT pg_reload_conf()", "t"); err != nil {
		return err
	}
	return Within(ctx, Timeout, func() error { return p.expect(ctx, "SELECT count(*) FROM pg_stat_wal_receiver", "0") })
}

// Promote makes a replica a primary, and waits until it accepts writes.
func (p *Postgres) Promote(ctx context.Context) error {
	return p.expect(ctx, "SELECT pg_promote()", "t")
}

func (p *Postgres) expect(ctx context.Context, query, want string) error {
	got, err := p.Query(ctx, query)
	if err == nil && got != want {
		err = fmt.Errorf("%s returns %q, want %q", query, got, want)
	}
	return err
}
