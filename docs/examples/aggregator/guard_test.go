//go:build unix

package main

import (
	"context"
	"crypto/sha256"
	"database/sql"
	"errors"
	"fmt"
	"strings"
	"testing"

	"phonond/client"
	"phonond/client/sqlguard"
)

// The tests of package sqlguard are in this module, which has the drivers.

// generation has the size of real generations.
const generation = 1_800_000_000_000_000

func views(resource string, generation uint64) []client.Record[int] {
	return []client.Record[int]{{Name: "ann", Completion: client.Completion{Resource: resource, Generation: generation}, Value: 1}}
}

// add is not idempotent, so only the guard prevents duplicates.
func add(ctx context.Context, tx *sql.Tx, r client.Record[int]) error {
	_, err := tx.ExecContext(ctx, "INSERT INTO totals VALUES ($1, $2) ON CONFLICT (name) DO UPDATE SET amount = totals.amount + $2", r.Name, r.Value)
	return err
}

func wantTotal(t *testing.T, db *sql.DB, what string, want int64) {
	t.Helper()
	var text string
	check(t, db.QueryRow(selectTotals).Scan(&text))
	if got := parseTotals(text)["ann"]; got != want {
		t.Fatalf("%s: total = %d, want %d", what, got, want)
	}
}

func TestGuardSkipsOnlyStoredGenerationsOfTheSameResource(t *testing.T) {
	_, db := newDatabase(t)
	long, compressible := "", strings.Repeat("x", 3000)
	for i := range 50 {
		long += fmt.Sprintf("%x", sha256.Sum256([]byte{byte(i)}))
	}
	_, err := db.Exec("INSERT INTO phonond_generations VALUES (0, $1, $2)", compressible, generation)
	check(t, err)
	for _, step := range []struct {
		what       string
		redisDB    int
		resource   string
		generation uint64
		want       int64
	}{
		{"a missing row", 0, "web.ann", generation, 1},
		{"a repeat", 0, "web.ann", generation, 1},
		{"the next generation", 0, "web.ann", generation + 1, 2},
		{"a repeat of an older generation", 0, "web.ann", generation, 2},
		{"another collection", 0, "app.ann", generation - 1, 3},
		{"another Redis database", 1, "web.ann", generation - 2, 4},
		{"a resource that is too long for an index", 0, long, generation, 5},
		{"its repeat", 0, long, generation, 5},
		{"a resource that is not text", 0, "\x00\xff", generation, 6},
		{"its repeat", 0, "\x00\xff", generation, 6},
		{"a long resource that an earlier release has stored", 0, compressible, generation, 6},
	} {
		check(t, sqlguard.Store(t.Context(), connect(t, step.redisDB), db, views(step.resource, step.generation), add))
		wantTotal(t, db, step.what, step.want)
	}
}

func TestSecondExecutorFollowsTheOutcomeOfAHungOne(t *testing.T) {
	for _, outcome := range []error{nil, errors.New("rolled back")} {
		_, db := newDatabase(t)
		c, record := connect(t, 0), views("web.ann", generation)
		second := make(chan error, 1)
		err := sqlguard.Store(t.Context(), c, db, record, func(ctx context.Context, tx *sql.Tx, r client.Record[int]) error {
			go func() { second <- sqlguard.Store(ctx, c, db, record, add) }()
			until(t, func() error {
				var pid int
				return db.QueryRow("SELECT pid FROM pg_stat_activity WHERE wait_event_type = 'Lock' AND datname = current_database()").Scan(&pid)
			})
			return errors.Join(add(ctx, tx, r), outcome)
		})
		if !errors.Is(err, outcome) {
			t.Fatalf("Store = %v, want %v", err, outcome)
		}
		check(t, <-second)
		wantTotal(t, db, fmt.Sprint("after the outcome ", outcome), 1)
	}
}

func TestSchemaHasTheGuardsTable(t *testing.T) {
	if !strings.Contains(schema(t), sqlguard.Schema) {
		t.Errorf("schema.sql lacks:\n%s", sqlguard.Schema)
	}
}
