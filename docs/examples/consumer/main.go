// Command consumer counts the page views in the stream "clicks", and stores the totals in PostgreSQL. See ../README.md.
package main

import (
	"context"
	"database/sql"
	"errors"
	"log"
	"os"
	"os/signal"
	"syscall"
	"time"

	_ "github.com/jackc/pgx/v5/stdlib"
	"github.com/redis/go-redis/v9"

	"phonond/client"
)

const stream = "clicks"

type views struct {
	N int64 `aggregate:"n,sum"`
}

// consume reads the stream on from the last counted click, until something fails.
func consume(ctx context.Context, c *client.Client, counter *client.Aggregator[string, views]) error {
	after, err := counter.Position(ctx, stream)
	if err != nil {
		return err
	}
	for {
		found, err := c.Redis().XRead(ctx, &redis.XReadArgs{Streams: []string{stream, after.String()}, Count: 1000, Block: time.Second}).Result()
		if errors.Is(err, redis.Nil) {
			// Flush tells an idle consumer that the source has gone back, as after a replay.
			if err := counter.Flush(ctx); err != nil {
				return err
			}
			continue
		} else if err != nil {
			return err
		}
		for _, click := range found[0].Messages {
			page, _ := click.Values["page"].(string)
			if after, err = client.ParsePosition(click.ID); err != nil {
				return err
			}
			if err := counter.AddFrom(ctx, stream, after, page, views{N: 1}); errors.Is(err, client.ErrRecord) {
				log.Printf("skipping click %s: %v", after, err)
			} else if err != nil {
				return err
			}
		}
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
	counter, err := client.NewAggregator(ctx, c, "views", client.AggregatorOptions[string, views]{
		DB: db, Table: "views", Key: []string{"page"}, Every: 2 * time.Second,
	})
	if err != nil {
		return err
	}
	for ctx.Err() == nil {
		if err := consume(ctx, c, counter); ctx.Err() == nil { // the cluster is unavailable, or another consumer was faster
			log.Print(err)
			time.Sleep(time.Second)
		}
	}
	return counter.Close(context.Background())
}

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := run(ctx); err != nil {
		log.Fatal(err)
	}
}
