// Command lock prints the fencing token of a lock that it holds. NODES lists the cluster's nodes.
package main

import (
	"context"
	"fmt"
	"log"
	"os"

	"phonond/client"
)

func main() {
	if err := run(context.Background()); err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context) error {
	c, err := client.New(client.Config{URL: os.Getenv("PHONOND_URL")})
	if err != nil {
		return err
	}
	defer c.Close()

	p, err := c.OpenProcess(ctx, client.ProcessOptions{Name: "reporter"})
	if err != nil {
		return err
	}
	defer p.Close(ctx)

	return p.WithLock(ctx, "report", func(ctx context.Context, l *client.Lock) error {
		fmt.Println("nobody else writes the report; the fencing token is", l.Token())
		return nil // pass ctx to your work: it is cancelled if the lock is lost
	})
}
