// Command counter counts the pages that its input lists, one per line. See ../README.md.
package main

import (
	"bufio"
	"context"
	"database/sql"
	"errors"
	"io"
	"log"
	"os"
	"strings"

	_ "github.com/jackc/pgx/v5/stdlib"

	"phonond/client"
)

func main() {
	if err := run(context.Background()); err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context) error {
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

	return count(ctx, c, db, os.Stdin)
}

// views has the aggregator's fields. Each tag names a column and its operator.
type views struct {
	N int64 `aggregate:"n,sum"`
}

// count adds the pages that access.log lists to the table views. Each line counts once, however often it is read.
func count(ctx context.Context, c *client.Client, db *sql.DB, accessLog io.Reader) (err error) {
	counter, err := client.NewAggregator(ctx, c, "views", client.AggregatorOptions[string, views]{
		DB:    db,
		Table: "views",
		Key:   []string{"page"},
	})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, counter.Close(ctx)) }()

	lines := bufio.NewReader(accessLog)
	for number := int64(0); ; number++ {
		line, err := lines.ReadString('\n')
		if errors.Is(err, io.EOF) {
			return nil // a line without its end is still being written, so the next run counts it
		}
		if err != nil {
			return err
		}
		page := strings.TrimSpace(line)
		if err := counter.AddFrom(ctx, "access.log", client.Offset(number), page, views{N: 1}); err != nil {
			return err
		}
	}
}
