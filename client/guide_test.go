package client_test

import (
	"bufio"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"phonond/client"
)

// The functions of this file are quoted in docs/use/go-client.md.

// connect prefers the nodes in the west, and uses the others when none of those answers.
func connect(clientDir string) (*client.Client, error) {
	return client.New(client.Config{URL: clientDir, Region: "us-west-1"})
}

// campaign calls lead whenever this process is the leader, until ctx is done. The context of lead is cancelled before
// another process leads.
func campaign(ctx context.Context, p *client.Process, addr string, lead func(context.Context, *client.Lock) error) error {
	return p.Election("scheduler.leader", addr).Campaign(ctx, lead)
}

// follow calls use with the address of each new leader, or with "" while there is none.
func follow(ctx context.Context, p *client.Process, use func(addr string)) error {
	for addr, err := range p.Election("scheduler.leader", "").Observe(ctx) {
		if err != nil {
			return err
		}
		use(addr)
	}
	return nil
}

// startCluster runs an empty cluster on free ports until the test ends, and returns its URL.
func startCluster(t *testing.T) string {
	dev := exec.Command("phonond", "dev", "--port", "0", "--topology", "test=1")
	output, _ := dev.StdoutPipe()
	if err := dev.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { dev.Process.Signal(os.Interrupt); dev.Wait() })
	for lines := bufio.NewScanner(output); lines.Scan(); {
		if url, ok := strings.CutPrefix(lines.Text(), "url"); ok {
			return strings.TrimSpace(url)
		}
	}
	t.Fatal("phonond dev has exited")
	return ""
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

	following, stop := context.WithCancel(ctx)
	leaders, ended := make(chan string), make(chan error)
	go func() { ended <- follow(following, p, func(addr string) { leaders <- addr }) }()
	fmt.Fprintf(out, "the leader is %q\n", <-leaders)
	check(campaign(ctx, p, "10.0.0.7:8080", func(context.Context, *client.Lock) error {
		fmt.Fprintf(out, "the leader is %q\n", <-leaders)
		return nil
	}))
	fmt.Fprintf(out, "the leader is %q\n", <-leaders)
	stop()
	fmt.Fprintln(out, errors.Is(<-ended, context.Canceled))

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
the leader is ""
true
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

	if addr, ok, err := p.Election(l.Key(), "").Leader(ctx); ok || err != nil {
		t.Errorf("got the leader %q and the error %v, want neither", addr, err)
	}
}

func TestFixtureOfTheGuideStartsACluster(t *testing.T) {
	t.Setenv("PATH", filepath.Dir(program))
	c := must(client.New(client.Config{URL: startCluster(t)}))
	defer c.Close()
	if n, err := c.Do(t.Context(), "INCR", "visits"); n != int64(1) {
		t.Errorf("INCR = %v, %v, want 1", n, err)
	}
}
