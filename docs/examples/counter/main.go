// Command counter counts the pages that a log lists, one per line. See ../README.md.
package main

import (
	"context"
	"database/sql"
	"errors"
	"log"
	"os"

	_ "github.com/jackc/pgx/v5/stdlib"

	"phonond/client"
)

func main() {
	if len(os.Args) != 2 {
		log.Fatal("usage: counter LOG")
	}
	if err := run(context.Background(), os.Args[1]); err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context, path string) error {
	c, err := client.New(client.Config{URL: "redis://" + os.Getenv("NODES")})
	if err != nil {
		return err
	}
	defer c.Close()

	db, err := sql.Open("pgx", os.Getenv("DSN"))
	if err != nil {
		return err
	}
	defer db.Close()

	return count(ctx, c, db, path)
}

// views has the aggregator's fields. Each tag names a column and its operator.
type views struct {
	N int64 `aggregate:"n,sum"`
}

// count adds the pages that a log lists to the table views. Each line counts once, even if the log is rotated.
func count(ctx context.Context, c *client.Client, db *sql.DB, path string) (err error) {
	counter, err := client.NewAggregator(ctx, c, "views", client.AggregatorOptions[string, views]{
		DB:    db,
		Table: "views",
		Key:   []string{"page"},
	})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, counter.Close(ctx)) }()

	for line, err := range counter.ReadLog(ctx, path) {
		if err != nil {
			return err
		}
		if err := counter.AddFrom(ctx, line.Source, line.Position, line.Text, views{N: 1}); err != nil {
			return err
		}
	}
	return nil
}
