//go:build unix

package examples

import (
	"context"
	"database/sql"
	"errors"
	"testing"

	"phonond/client"
)

// The package comment in client/doc.go quotes this test.
func TestOverviewLocksElectsAndCounts(t *testing.T) {
	t.Parallel()
	ctx, url := t.Context(), "redis://"+node.Addr()+"/13"
	_, db := newDatabase(t)
	_, err := db.Exec(`DROP TABLE views;
		CREATE TABLE views (page VARCHAR(200) PRIMARY KEY, n BIGINT NOT NULL);
		CREATE TABLE account AS SELECT 7 AS id, 0 AS balance, 0::bigint AS fence`)
	check(t, err)
	c, err := client.New(client.Config{URL: url})
	check(t, err)
	defer c.Close()
	p, err := c.OpenProcess(ctx, client.ProcessOptions{Name: "worker-1"})
	check(t, err)
	defer p.Close(ctx)

	for _, want := range []error{nil, sql.ErrNoRows} {
		err = p.WithLock(ctx, "account.7.lock", func(ctx context.Context, l *client.Lock) error {
			const update = "UPDATE account SET balance = 100, fence = $1 WHERE id = 7 AND fence <= $1 RETURNING id"
			var id int
			return db.QueryRowContext(ctx, update, int64(l.Token())).Scan(&id) // sql.ErrNoRows if the token is stale
		})
		if !errors.Is(err, want) {
			t.Errorf("the fenced write returned %v, want %v", err, want)
		}
		_, err = db.Exec("UPDATE account SET fence = 2 * fence") // as a later holder would
		check(t, err)
	}

	var leader string
	lead := func(ctx context.Context, l *client.Lock) (err error) {
		leader, _, err = p.Election(l.Key(), "").Leader(ctx)
		return err
	}
	election := p.Election("scheduler.leader", "10.0.0.7:8080")
	err = election.Campaign(ctx, lead)
	if leader != "10.0.0.7:8080" || err != nil {
		t.Errorf("got the leader %q (%v), want 10.0.0.7:8080", leader, err)
	}

	count := func() error {
		type views struct {
			N int64 `aggregate:"n,sum"` // the column and its operator
		}
		counter, err := client.NewAggregator(ctx, c, "views", client.AggregatorOptions[string, views]{
			DB:    db, // a *sql.DB
			Table: "views",
			Key:   []string{"page"},
		})
		if err != nil {
			return err
		}
		err = counter.Add(ctx, "/home", views{N: 1})
		return errors.Join(err, counter.Close(ctx))
	}
	check(t, count())
	if got := totals(t, db); got["/home"] != 1 {
		t.Errorf("got the totals %v, want 1 for /home", got)
	}
}
