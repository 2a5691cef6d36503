//go:build unix

package deploying

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"phonond/client"
)

// row is a line of the file "stored". A record that is executed again repeats its line, which a guard would skip.
type row struct {
	Record string
	Events []string
}

// work adds numbered events until SIGTERM. It appends each that Set has accepted to the file "accepted", with the time.
func work(url, dir, name string) error {
	accepted, err1 := os.OpenFile(filepath.Join(dir, "accepted"), os.O_WRONLY|os.O_APPEND, 0)
	stored, err2 := os.OpenFile(filepath.Join(dir, "stored"), os.O_WRONLY|os.O_APPEND, 0)
	c, err := client.New(client.Config{URL: url})
	if err := errors.Join(err1, err2, err); err != nil {
		return err
	}
	defer c.Close()
	ctx := context.Background()
	input, stop := signal.NotifyContext(ctx, syscall.SIGTERM)
	defer stop()
	p, err := c.OpenProcess(ctx, client.ProcessOptions{TTL: ttl})
	if err != nil {
		return err
	}
	defer p.Close(ctx)
	cache, err := client.NewCache(p, client.Update[[]string]{
		Merge: func(before, from []string) []string { return slices.Concat(before, from) },
		Execute: func(_ context.Context, key string, done client.Completion, events []string) error {
			return json.NewEncoder(stored).Encode(row{fmt.Sprint("go/", key, "/", done.Generation), events})
		},
	}, client.CacheOptions{})
	if err != nil {
		return err
	}

	for n := 0; input.Err() == nil; n++ {
		event := fmt.Sprint(name, ".", n)
		if err := cache.Set(ctx, fmt.Sprint(n%50), []string{event}); err != nil {
			return err
		}
		fmt.Fprintln(accepted, event, time.Now().UnixNano())
		time.Sleep(5 * time.Millisecond)
	}
	return cache.Close(ctx)
}
