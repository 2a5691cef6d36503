package client_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"sync"
	"time"

	"phonond/client"
)

// Each candidate campaigns with its address. When the leader stops or dies, the next one leads.
func ExampleElection() {
	c, err := client.New(client.Config{URL: os.Getenv("PHONOND_URL")}) // such as redis://localhost
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
	ctx := context.Background()

	var candidates sync.WaitGroup
	for range 2 {
		candidates.Go(func() {
			p, err := c.OpenProcess(ctx, client.ProcessOptions{TTL: 10 * time.Second})
			if err != nil {
				log.Fatal(err)
			}
			defer p.Close(ctx)
			election := p.Election("scheduler.leader", "10.0.0.7:8080")
			err = election.Campaign(ctx, func(ctx context.Context, l *client.Lock) error {
				// ctx is cancelled when another process may have become the leader. Send l.Token() with each
				// leader-only write, so that the storage can reject writes of earlier leaders.
				addr, _, err := election.Leader(ctx)
				fmt.Println("the leader is at", addr)
				return err
			})
			if err != nil {
				log.Fatal(err)
			}
		})
	}
	candidates.Wait()
	// Output:
	// the leader is at 10.0.0.7:8080
	// the leader is at 10.0.0.7:8080
}

// After losing its session, a process waits for its lock again in a new one.
func ExampleProcess() {
	c, err := client.New(client.Config{URL: os.Getenv("PHONOND_URL")}) // such as redis://localhost
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
	ctx := context.Background()

	attempt := 0
	work := func(ctx context.Context, l *client.Lock) error {
		attempt++
		if attempt == 1 { // close the session, as an operator or a long partition would
			sessions, err := c.Admin().Sessions(ctx)
			if err != nil {
				log.Fatal(err)
			}
			for _, s := range sessions {
				if s.Name == "importer" {
					c.Admin().CloseSession(ctx, s.ID)
				}
			}
			<-ctx.Done()
			return ctx.Err()
		}
		return nil
	}
	p, err := c.OpenProcess(ctx, client.ProcessOptions{Name: "importer"})
	if err != nil {
		log.Fatal(err)
	}
	defer p.Close(ctx)
	for {
		err := p.WithLock(ctx, "import.lock", work)
		switch {
		case errors.Is(err, client.ErrSessionLost), errors.Is(err, client.ErrLost):
			fmt.Println("lock lost, retrying")
		default:
			fmt.Println("done:", err)
			return
		}
	}
	// Output:
	// lock lost, retrying
	// done: <nil>
}
