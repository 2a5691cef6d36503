package client_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"phonond/client"
)

// The functions of this file are quoted in docs/use/go-client.md.

// connect prefers the nodes in the west, and uses the others when none of those answers.
func connect(clientDir string) (*client.Client, error) {
	return client.New(client.Config{URL: clientDir, Region: "us-west-1"})
}

// campaign waits until this process is the leader, and calls lead. When the leadership is lost, it starts again.
// It returns an error if it cannot open a session, as when no node is reachable.
func campaign(ctx context.Context, c *client.Client, addr string, lead func(context.Context, *client.Lock) error) error {
	for {
		p, err := c.OpenProcess(ctx, client.ProcessOptions{Name: addr, TTL: 10 * time.Second})
		if err != nil {
			return err
		}
		// The context of lead is cancelled before another process leads.
		err = p.WithLock(ctx, "scheduler.leader", lead, client.LockOptions{Meta: addr})
		p.Close(ctx)
		lost := errors.Is(err, client.ErrLost) || errors.Is(err, client.ErrSessionLost)
		if !lost || ctx.Err() != nil {
			return err
		}
	}
}

// leader returns the address of the leader, or "" if there is none.
func leader(ctx context.Context, c *client.Client) (string, error) {
	info, err := c.Admin().Lock(ctx, "scheduler.leader")
	if errors.Is(err, redis.Nil) {
		return "", nil
	}
	if err != nil || len(info.Holders) == 0 { // a lost lock has no holder during its delay
		return "", err
	}
	return info.Holders[0].Meta, nil
}

// upload sends a file, with at most ten concurrent uploads across all machines.
func upload(ctx context.Context, p *client.Process, file string, send func(context.Context, string) error) error {
	permit, err := p.Semaphore("uploads", 10).Acquire(ctx, 1)
	if err != nil {
		return err
	}
	defer permit.Release(ctx)
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stop := context.AfterFunc(permit.Context(), cancel) // cancels the upload if the permit is lost
	defer stop()
	return send(ctx, file)
}

// database is a *sql.DB or *sql.Tx.
type database interface {
	ExecContext(ctx context.Context, query string, args ...any) (sql.Result, error)
}

// setBalance changes an account under its lock. The database rejects the write if it has
// seen a higher fencing token, even if this process believes that it holds the lock.
func setBalance(ctx context.Context, p *client.Process, db database, account, balance int) error {
	return p.WithLock(ctx, fmt.Sprintf("account.%d.lock", account), func(ctx context.Context, l *client.Lock) error {
		result, err := db.ExecContext(ctx, "UPDATE account SET balance = $1, fence = $2 WHERE id = $3 AND fence <= $2",
			balance, int64(l.Token()), account)
		if err != nil {
			return err
		}
		changed, err := result.RowsAffected()
		if err != nil {
			return err
		}
		if changed == 0 {
			return fmt.Errorf("account %d is missing, or has a later token: %w", account, client.ErrLost)
		}
		return nil
	})
}

// accounts is a fake database with one account, which supports only the query of setBalance.
type accounts struct{ balance, fence int64 }

func (a *accounts) ExecContext(_ context.Context, _ string, args ...any) (sql.Result, error) {
	if token := args[1].(int64); token >= a.fence {
		a.balance, a.fence = int64(args[0].(int)), token
		return rowsAffected(1), nil
	}
	return rowsAffected(0), nil
}

type rowsAffected int64

func (n rowsAffected) RowsAffected() (int64, error) { return int64(n), nil }
func (rowsAffected) LastInsertId() (int64, error)   { return 0, errors.ErrUnsupported }

func TestGoClientGuideExamplesRun(t *testing.T) {
	out := new(strings.Builder)
	dir := t.TempDir()
	hosts := fmt.Appendf(nil, `{"us-east-1": [%q], "us-west-1": [%q]}`, cluster.Nodes()[0].RESP, cluster.Nodes()[1].RESP)
	check(os.WriteFile(dir+"/hosts.json", hosts, 0o600))
	check(os.WriteFile(dir+"/phononctl.conf", nil, 0o600))
	c, err := connect(dir)
	check(err)
	defer c.Close()
	ctx := context.Background()
	p, err := c.OpenProcess(ctx, client.ProcessOptions{Name: "worker-7"})
	check(err)
	defer p.Close(ctx)

	nobody, err := leader(ctx, c)
	check(err)
	fmt.Fprintf(out, "the leader is %q\n", nobody)
	check(campaign(ctx, c, "10.0.0.7:8080", func(ctx context.Context, _ *client.Lock) error {
		addr, err := leader(ctx, c)
		fmt.Fprintf(out, "the leader is %q\n", addr)
		return err
	}))

	check(upload(ctx, p, "a.txt", func(_ context.Context, file string) error {
		fmt.Fprintln(out, "sent:", file)
		return nil
	}))

	db := new(accounts)
	check(setBalance(ctx, p, db, 7, 100))
	fmt.Fprintln(out, "balance:", db.balance)
	db.fence = 1 << 62 // simulate a write by a later lock holder, with a higher fencing token
	fmt.Fprintln(out, errors.Is(setBalance(ctx, p, db, 7, 200), client.ErrLost), db.balance)
	const want = `the leader is ""
the leader is "10.0.0.7:8080"
sent: a.txt
balance: 100
true 100
`
	if out.String() != want {
		t.Errorf("got\n%swant\n%s", out, want)
	}
}

func TestNobodyLeadsDuringTheDelayOfALostLock(t *testing.T) {
	ctx := t.Context()
	c := must(client.New(client.Config{Addrs: []string{cluster.Nodes()[0].RESP}}))
	defer c.Close()
	defer c.Do(ctx, "DEL", "scheduler.leader") // ends the delay
	p := must(c.OpenProcess(ctx, client.ProcessOptions{}))
	defer p.Close(ctx)
	l := must(p.TryLock(ctx, "scheduler.leader", client.LockOptions{Meta: "10.0.0.7:8080", Delay: time.Hour}))
	must(c.Admin().ForceLock(ctx, l.Key(), l.Token(), "test"))

	if addr, err := leader(ctx, c); addr != "" || err != nil {
		t.Errorf("got the leader %q and the error %v, want neither", addr, err)
	}
}
