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

// Candidates wait for the same lock. Its holder is the leader, and others read the leader's address from the
// lock's Meta. When the leader stops or dies, the next candidate gets the lock.
func ExampleProcess_WithLock_election() {
	c, err := client.New(client.Config{URL: os.Getenv("PHONOND_URL")}) // such as redis://localhost
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
	ctx := context.Background()

	lead := func(ctx context.Context, l *client.Lock) error {
		// ctx is cancelled when another process may have become the leader. Send l.Token() with each
		// leader-only write, so that the storage can reject writes of earlier leaders.
		info, err := c.Admin().Lock(ctx, l.Key())
		if err != nil {
			return err
		}
		for _, holder := range info.Holders { // a lost lock has no holder during its delay
			fmt.Println("the leader is at", holder.Meta)
		}
		return ctx.Err()
	}
	var candidates sync.WaitGroup
	for range 2 {
		candidates.Go(func() {
			p, err := c.OpenProcess(ctx, client.ProcessOptions{TTL: 10 * time.Second})
			if err != nil {
				log.Fatal(err)
			}
			defer p.Close(ctx)
			if err := p.WithLock(ctx, "scheduler.leader", lead, client.LockOptions{Meta: "10.0.0.7:8080"}); err != nil {
				log.Fatal(err)
			}
		})
	}
	candidates.Wait()
	// Output:
	// the leader is at 10.0.0.7:8080
	// the leader is at 10.0.0.7:8080
}

// After losing its session, a client opens a new process and waits for its lock again.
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
	once := func() error {
		p, err := c.OpenProcess(ctx, client.ProcessOptions{Name: "importer"})
		if err != nil {
			return err
		}
		defer p.Close(ctx)
		return p.WithLock(ctx, "import.lock", work)
	}
	for {
		err := once()
		switch {
		case errors.Is(err, client.ErrSessionLost), errors.Is(err, client.ErrLost):
			fmt.Println("lock lost, retrying")
		case errors.Is(err, client.ErrNotApplied), errors.Is(err, client.ErrUnknownOutcome):
			<-time.After(time.Second) // no node has answered: wait and retry
		default:
			fmt.Println("done:", err)
			return
		}
	}
	// Output:
	// lock lost, retrying
	// done: <nil>
}
