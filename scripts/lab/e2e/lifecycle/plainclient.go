//go:build unix

package lifecycle

import (
	"context"
	"fmt"
	"net"
	"time"

	"github.com/redis/go-redis/v9"

	"phonond/scripts/harness/proctest"
)

// runPlainClient uses go-redis as a typical application does, relying on the default retries and with no error
// handling, so every error is a violation. An increment may be applied twice, because go-redis retries it after
// a lost connection.
func (w *workers) runPlainClient(ctx context.Context, addrs []string, p *progress) {
	rdb := redis.NewClient(&redis.Options{Dialer: dialHealthy(addrs)})
	defer rdb.Close()
	whole := context.WithoutCancel(ctx) // let the command in progress finish when ctx is cancelled
	for known, i := int64(0), 0; ctx.Err() == nil; i++ {
		n, err := rdb.Incr(whole, "usual:count").Result()
		if err == nil && n <= known {
			err = fmt.Errorf("the counter went from %d to %d", known, n)
		}
		known = n
		w.checkPlain("INCR", err)
		w.checkPlain("SET", rdb.Set(whole, "usual:value", i, 0).Err())
		got, err := rdb.Get(whole, "usual:value").Int()
		if err == nil && got != i {
			err = fmt.Errorf("got %d, want %d", got, i)
		}
		w.checkPlain("GET", err)
		p.success()
	}
}

// checkPlain records an error of the plain client as a violation.
func (w *workers) checkPlain(command string, err error) {
	if err != nil {
		w.violation("%s plain client: %s: %w", time.Now().Format(time.TimeOnly), command, err)
	}
}

// dialHealthy returns a dialer that connects to the first node that answers PING, like a proxy with health
// checks.
func dialHealthy(addrs []string) func(ctx context.Context, network, addr string) (net.Conn, error) {
	return func(ctx context.Context, network, _ string) (conn net.Conn, err error) {
		for _, addr := range addrs {
			if _, err = proctest.Call(addr, "PING"); err != nil {
				continue
			}
			if conn, err = new(net.Dialer).DialContext(ctx, network, addr); err == nil {
				return conn, nil
			}
		}
		return nil, err
	}
}
