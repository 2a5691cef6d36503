//go:build unix

package examples

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"phonond/client"
	"phonond/client/admin"
	"phonond/client/sqlguard"
	"phonond/scripts/harness/proctest"
)

// These tests have caches of several clusters, or of several states of one, write one table with package sqlguard.

// guardedCluster is a cluster with a client.
type guardedCluster struct {
	*client.Client
	t     *testing.T
	nodes *proctest.Cluster
}

func startGuardedCluster(t *testing.T, regions ...string) guardedCluster {
	o := proctest.Options{Dir: t.TempDir()}
	for _, name := range regions {
		o.Regions = append(o.Regions, proctest.Region{Name: name, Nodes: 1})
	}
	var err error
	o.Program, err = proctest.Build(t.Context(), o.Dir)
	check(t, err)
	nodes, err := proctest.Start(t.Context(), o)
	check(t, err)
	t.Cleanup(func() { nodes.Close() })
	check(t, nodes.Nodes()[0].AwaitLatestFeatures(t.Context()))
	c, err := client.New(client.Config{Addrs: []string{nodes.Nodes()[0].Addr()}})
	check(t, err)
	t.Cleanup(func() { c.Close() })
	return guardedCluster{Client: c, t: t, nodes: nodes}
}

func (c guardedCluster) phononctl(args ...string) {
	c.t.Helper()
	program, err := proctest.BuildPhononctl(c.t.Context(), c.nodes.Dir())
	check(c.t, err)
	check(c.t, proctest.Run(exec.Command(program, append([]string{"--addr", c.nodes.Nodes()[0].Addr()}, args...)...)))
}

// flushWith runs a worker that adds 1 to each name, and returns the error of its flush. It allows only one attempt.
func flushWith(t *testing.T, c *client.Client, execute func(context.Context, []client.Record[int]) error, names ...string) error {
	var p *client.Process
	until(t, func() (err error) { // the cluster may be starting or recovering
		p, err = c.OpenProcess(t.Context(), client.ProcessOptions{})
		return err
	})
	defer p.Close(t.Context())
	update := client.Update[int]{Merge: func(a, b int) int { return a + b }, ExecuteBatch: execute}
	cache, err := client.NewCache(p, update, client.CacheOptions{Prefix: "guarded.", MaxAttempts: 1})
	check(t, err)
	for _, name := range names {
		check(t, cache.Set(t.Context(), name, 1))
	}
	return cache.ExpireAll(t.Context())
}

func (c guardedCluster) flush(db *sql.DB, names ...string) error {
	return flushWith(c.t, c.Client, func(ctx context.Context, records []client.Record[int]) error {
		return sqlguard.Store(ctx, c.Client, db, records, add)
	}, names...)
}

// queue leaves a record of "ann" in the cluster, as a worker does that ends before it has stored it.
func (c guardedCluster) queue() {
	p, err := c.OpenProcess(c.t.Context(), client.ProcessOptions{})
	check(c.t, err)
	defer p.Close(c.t.Context())
	cache, err := client.NewCache(p, client.Update[int]{
		Merge:   func(a, b int) int { return a + b },
		Execute: func(context.Context, string, client.Completion, int) error { return errors.New("down") },
	}, client.CacheOptions{Prefix: "guarded."})
	check(c.t, err)
	check(c.t, cache.Set(c.t.Context(), "ann", 1))
	wantError(c.t, cache.ExpireAll(c.t.Context()), client.ErrPending, "down")
}

// wantRecords checks how many records the cluster has, whether they are dead letters, and the start of their errors.
func (c guardedCluster) wantRecords(count int, dead bool, text string) []admin.RecordInfo {
	c.t.Helper()
	records, err := c.Admin().Records(c.t.Context(), admin.RecordFilter{})
	check(c.t, err)
	check(c.t, equal(len(records), count))
	for _, r := range records {
		if (r.State == admin.RecordDead) != dead || !strings.HasPrefix(r.Error, text) {
			c.t.Fatalf("the cluster has %+v, want an error that starts with %q, and dead = %v", r, text, dead)
		}
	}
	return records
}

func TestSecondClusterIsRefusedUntilItIsAccepted(t *testing.T) {
	_, db := newDatabase(t)
	_, own := newDatabase(t)
	production, test := startGuardedCluster(t, "east"), startGuardedCluster(t, "east")
	check(t, production.flush(db, "ann"))

	// Only "ann" goes to production's table. The other records of its batch are not held up.
	names := []string{"ann"}
	for i := range 20 {
		names = append(names, fmt.Sprint("own", i))
	}
	err := flushWith(t, test.Client, func(ctx context.Context, records []client.Record[int]) error {
		byDatabase := map[*sql.DB][]client.Record[int]{}
		for _, r := range records {
			target := own
			if r.Name == "ann" {
				target = db
			}
			byDatabase[target] = append(byDatabase[target], r)
		}
		for _, target := range []*sql.DB{db, own} {
			if err := sqlguard.Store(ctx, test.Client, target, byDatabase[target], add); err != nil {
				return client.Permanent(fmt.Errorf("the application's own error: %w", err))
			}
		}
		return nil
	}, names...)
	wantError(t, err, client.ErrMismatch, `"phononctl records resolve guarded.ann --accept"`)
	wantError(t, err, client.ErrPending, "")
	check(t, equal(len(totals(t, own)), 20))
	test.wantRecords(1, false, "MISMATCH ")
	check(t, production.flush(db, "ann"))
	wantTotal(t, db, "before the operator's decision", 2)

	_, err = test.Admin().AcceptGuardTable(t.Context(), "guarded.ann")
	check(t, err)
	check(t, test.flush(db, "ann"))
	wantTotal(t, db, "after it", 4)

	// The earlier writer is shut out, and loses nothing. Once it is accepted too, they share the table.
	wantError(t, production.flush(db, "bob"), client.ErrMismatch, "was taken over by")
	_, err = production.Admin().AcceptGuardTable(t.Context(), "guarded.bob")
	check(t, err)
	check(t, production.flush(db, "bob"))
	check(t, test.flush(db, "ann"))
	check(t, equal(fmt.Sprint(totals(t, db)), "map[ann:5 bob:2]"))
}

func TestEmptyTableIsRefusedOnceTheTypeHasAnother(t *testing.T) {
	_, db := newDatabase(t)
	_, empty := newDatabase(t)
	_, old := newDatabase(t)
	c := startGuardedCluster(t, "east")
	check(t, c.flush(db, "ann"))

	_, err := old.Exec("INSERT INTO phonond_generations VALUES (0, 'guarded.ann', 1)") // as 0.7.0 has left it
	check(t, err)
	check(t, c.flush(old, "ann"))

	wantError(t, c.flush(empty, "ann"), client.ErrMismatch, "is empty")
	_, err = c.Admin().AcceptGuardTable(t.Context(), "guarded.ann")
	check(t, err)
	check(t, c.flush(empty, "ann"))
	wantTotal(t, empty, "after the operator's decision", 2)
}

func TestDatabaseThatHasLostWritesIsRefusedUntilItIsAccepted(t *testing.T) {
	_, db := newDatabase(t)
	c := startGuardedCluster(t, "east")
	check(t, c.flush(db, "ann"))
	_, err := db.Exec("CREATE TABLE backup AS TABLE phonond_generations")
	check(t, err)
	until(t, func() error { // the marks move once a second
		check(t, c.flush(db, "ann"))
		return db.QueryRow(`SELECT FROM phonond_generations g JOIN backup b USING (db, resource)
			WHERE resource LIKE 'progress/%' AND g.generation > b.generation`).Scan()
	})
	check(t, c.flush(db, "ann"))

	_, err = db.Exec("TRUNCATE phonond_generations; INSERT INTO phonond_generations TABLE backup; UPDATE views SET n = 1")
	check(t, err)
	wantError(t, c.flush(db, "ann"), client.ErrMismatch, "has lost writes")
	c.wantRecords(1, false, "MISMATCH ")
	c.phononctl("records", "resolve", "guarded.ann", "--accept", "--yes")
	check(t, c.flush(db, "ann"))
	wantTotal(t, db, "after the operator's decision", 3)
}

func TestRestoredClusterGoesOnAndKeepsWhatMayBeStored(t *testing.T) {
	_, db := newDatabase(t)
	old, backup := startGuardedCluster(t, "east"), filepath.Join(t.TempDir(), "backup")
	old.queue()
	old.phononctl("backup", backup)
	check(t, old.flush(db, "ann"))
	wantTotal(t, db, "after the backup", 2)

	old.phononctl("restore", "--replace", "--save", "none", backup)
	check(t, old.flush(db, "ann"))
	old.wantRecords(1, true, "possibly stored")
	wantTotal(t, db, "after a restore in place", 3)

	successor := startGuardedCluster(t, "east")
	successor.phononctl("restore", backup)
	check(t, successor.flush(db, "ann"))
	successor.wantRecords(1, true, "possibly stored")
	wantTotal(t, db, "after a restore into a new cluster", 4)

	wantError(t, old.flush(db, "bob"), client.ErrMismatch, "was last written by")
}

func TestFlushReportsARecordThatIsPossiblyStored(t *testing.T) {
	_, db := newDatabase(t)
	c := connect(t, 2)
	err := flushWith(t, c, func(ctx context.Context, records []client.Record[int]) error {
		for _, r := range records {
			if r.Name == "bob" { // its claim's token is one that the cluster has issued after its generation
				_, err := db.Exec("INSERT INTO phonond_generations VALUES (2, $1, $2)", r.Resource, r.Token)
				check(t, err)
			}
		}
		return sqlguard.Store(ctx, c, db, records, add)
	}, "ann", "bob")
	wantError(t, err, client.ErrDeadLetter, "possibly stored")
	check(t, equal(fmt.Sprint(totals(t, db)), "map[ann:1]"))
}

func TestGuardFollowsARestartAMigrationAndARecovery(t *testing.T) {
	url, db := newDatabase(t)
	role := "worker" + fmt.Sprint(databases.Add(1))
	_, err := db.Exec(fmt.Sprintf("CREATE ROLE %s; GRANT SELECT, INSERT, UPDATE ON phonond_generations, views TO %[1]s", role))
	check(t, err)
	worker := open(t, "pgx", url+"&role="+role, "SELECT 1")
	c := startGuardedCluster(t, "east", "west")
	east, west := c.nodes.Nodes()[0], c.nodes.Nodes()[1]
	check(t, c.flush(worker, "ann"))

	check(t, c.nodes.Kill(east, west))
	check(t, c.nodes.Start(t.Context()))
	check(t, c.flush(worker, "ann"))

	c.phononctl("place", "guarded.", "west")
	until(t, func() error {
		places, err := c.Admin().Places(t.Context())
		return errors.Join(err, equal(places.Still && places.MovedPercent == 100, true))
	})
	check(t, c.flush(worker, "ann"))

	check(t, west.Kill())
	until(t, func() error { // a group may still name its lost leader, so only a write shows that it is recovered
		for _, group := range []string{"system", "east", "west"} {
			if _, err := east.Recover(group); err != nil {
				return err
			}
		}
		_, inEast := east.Call("SET", "written", "1")
		_, inWest := east.Call("SET", "guarded.written", "1")
		return errors.Join(inEast, inWest)
	})
	check(t, c.flush(worker, "ann"))
	wantTotal(t, db, "at the end", 4)
}
