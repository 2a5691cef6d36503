package clients

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/redis/rueidis"
	"github.com/valkey-io/valkey-go"

	"phonond/scripts/harness/proctest"
)

// caching abstracts over rueidis and valkey-go, which differ only in their types. Both detect Redis Cluster
// automatically, and use client-side caching.
type caching struct {
	mget      func(ctx context.Context, keys ...string) ([]string, error)
	get       func(ctx context.Context, key string) (string, error) // GET through the client-side cache
	subscribe func(ctx context.Context, channel string, got func(text string)) error
}

func useRueidis(ctx context.Context, r *report) error {
	c, err := rueidis.NewClient(rueidis.ClientOption{InitAddress: []string{r.node()}})
	if err != nil {
		return err
	}
	defer c.Close()
	return r.caching(ctx, caching{
		mget: func(ctx context.Context, keys ...string) ([]string, error) {
			return c.Do(ctx, c.B().Mget().Key(keys...).Build()).AsStrSlice()
		},
		get: func(ctx context.Context, key string) (string, error) {
			return c.DoCache(ctx, c.B().Get().Key(key).Cache(), time.Hour).ToString()
		},
		subscribe: func(ctx context.Context, channel string, got func(string)) error {
			return c.Receive(ctx, c.B().Subscribe().Channel(channel).Build(), func(m rueidis.PubSubMessage) { got(m.Message) })
		},
	})
}

func useValkey(ctx context.Context, r *report) error {
	c, err := valkey.NewClient(valkey.ClientOption{InitAddress: []string{r.node()}})
	if err != nil {
		return err
	}
	defer c.Close()
	return r.caching(ctx, caching{
		mget: func(ctx context.Context, keys ...string) ([]string, error) {
			return c.Do(ctx, c.B().Mget().Key(keys...).Build()).AsStrSlice()
		},
		get: func(ctx context.Context, key string) (string, error) {
			return c.DoCache(ctx, c.B().Get().Key(key).Cache(), time.Hour).ToString()
		},
		subscribe: func(ctx context.Context, channel string, got func(string)) error {
			return c.Receive(ctx, c.B().Subscribe().Channel(channel).Build(), func(m valkey.PubSubMessage) { got(m.Message) })
		},
	})
}

func (r *report) caching(ctx context.Context, c caching) error {
	set := func(key, value string) error {
		_, err := proctest.Call(r.other(), "SET", key, value)
		return err
	}
	return r.all(ctx, []check{
		{"MGET of keys in different slots", func(ctx context.Context) error {
			if err := errors.Join(set("a", "1"), set("b", "2")); err != nil {
				return err
			}
			got, err := c.mget(ctx, "a", "b")
			if err == nil && !slices.Equal(got, []string{"1", "2"}) {
				err = fmt.Errorf("MGET: %q", got)
			}
			return err
		}},
		{"client-side cache invalidation", func(ctx context.Context) error {
			for _, value := range []string{"old", "new"} {
				if err := set("cached", value); err != nil {
					return err
				}
				if err := proctest.Until(ctx, func() error {
					got, err := c.get(ctx, "cached")
					if err == nil && got != value {
						err = fmt.Errorf("GET = %q, want %q", got, value)
					}
					return err
				}); err != nil {
					return err
				}
			}
			return nil
		}},
		{"Pub/Sub", func(ctx context.Context) error {
			ctx, enough := context.WithCancel(ctx)
			defer enough()
			go func() {
				_ = proctest.Until(ctx, func() error { // publish until the subscriber has received a message
					_, err := proctest.Call(r.other(), "PUBLISH", "news", "text")
					return errors.Join(err, errors.New("message not received yet"))
				})
			}()
			text := ""
			err := c.subscribe(ctx, "news", func(got string) {
				text = got
				enough()
			})
			if text != "text" {
				return fmt.Errorf("received message %q (%w), want \"text\"", text, err)
			}
			return nil
		}},
	})
}
