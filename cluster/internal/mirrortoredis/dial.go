package mirrortoredis

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"syscall"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/maintnotifications"

	"phonond/redisproto/command"
	"phonond/redisproto/externalredis"
)

// dial connects to the address that responds as a master. If several do, it picks the one with the newest
// cursor, or the first on a tie: after a failover, the old master may come back as a master with stale data.
//
// It is not a method of Target, because importers would reach the Redis client through its result.
func dial(ctx context.Context, t *Target, key string) (*connection, error) {
	answers := make(chan dialResult, len(t.Addresses))
	for i, addr := range t.Addresses {
		go func() {
			conn, err := dialTo(ctx, t, addr, key)
			answers <- dialResult{at: i, conn: conn, err: err}
		}()
	}

	var best dialResult
	var late <-chan time.Time
	errs := make([]error, len(t.Addresses))
	for left := len(t.Addresses); left > 0; left-- {
		select {
		case a := <-answers:
			switch {
			case a.err != nil:
				errs[a.at] = fmt.Errorf("%s: %w", t.Addresses[a.at], a.err)
			case best.conn == nil:
				late = time.After(othersTimeout)
				best = a
			case a.betterThan(best):
				best.conn.close()
				best = a
			default:
				a.conn.close()
			}
		case <-late:
			go func() {
				for range left {
					if a := <-answers; a.err == nil {
						a.conn.close()
					}
				}
			}()
			return best.conn, nil
		}
	}
	if best.conn != nil {
		return best.conn, nil
	}
	return nil, errors.Join(errs...)
}

// dialResult is the outcome of dialing one of the target's addresses.
type dialResult struct {
	at   int // the index of the address
	conn *connection
	err  error
}

// betterThan reports whether r has the newer cursor, or an equal one at an earlier address.
func (r dialResult) betterThan(other dialResult) bool {
	if order := r.conn.cursor.compare(other.conn.cursor); order != 0 {
		return order > 0
	}
	return r.at < other.at
}

func dialTo(ctx context.Context, t *Target, addr, key string) (*connection, error) {
	conn := &connection{addr: addr, key: key, cursorDB: t.cursorDB()}
	o := &redis.Options{
		Addr:                     addr,
		Username:                 t.Username,
		Password:                 t.Password,
		TLSConfig:                t.TLS,
		DB:                       conn.cursorDB,
		Protocol:                 2,
		DisableIdentity:          true,
		MaintNotificationsConfig: &maintnotifications.Config{Mode: maintnotifications.ModeDisabled},
		// Disable retries: a command without a reply may have been executed. The copier resolves that by
		// reading the cursor.
		MaxRetries:            -1,
		DialerRetries:         1,
		DialTimeout:           dialTimeout,
		ReadTimeout:           replyTimeout,
		WriteTimeout:          replyTimeout,
		ContextTimeoutEnabled: true,
		PoolSize:              1,
	}
	o.Dialer = externalredis.WithCloseReason(redis.NewDialer(o))
	conn.client = redis.NewClient(o)
	conn.redis = conn.client.Conn()
	// Only closing the connection interrupts a pending read; cancelling ctx does not. Delay the close so that
	// this node can still give up the writer role in the target.
	conn.stop = context.AfterFunc(ctx, func() { time.AfterFunc(resignTimeout, func() { _ = conn.client.Close() }) })

	err := conn.checkServer(ctx)
	if err == nil {
		err = conn.checkTransactions(ctx)
	}
	if err == nil {
		err = conn.findDatabases(ctx, t)
	}
	if err == nil {
		err = conn.watch(ctx)
	}
	if err != nil {
		conn.close()
		return nil, t.explain(err)
	}
	return conn, nil
}

// explain adds a hint to a connection error that may be caused by wrong TLS settings.
func (t *Target) explain(err error) error {
	var op *net.OpError
	var why *externalredis.Error
	closed := errors.Is(err, io.EOF) || errors.Is(err, syscall.ECONNRESET) || errors.Is(err, syscall.EPIPE)
	switch {
	case errors.As(err, &why): // the error already has an explanation
	case errors.As(err, &op) && op.Op == "dial": // no connection was made, so TLS is not the cause
	case t.TLS == nil && closed:
		return fmt.Errorf("%w: if this port accepts only TLS, set tls.enabled of the mirror", err)
	case t.TLS != nil && errors.Is(err, context.DeadlineExceeded):
		return fmt.Errorf("%w: if this port does not use TLS, unset tls.enabled of the mirror", err)
	case t.TLS != nil && closed && t.TLS.Certificates == nil:
		return fmt.Errorf("%w: if this port requires a client certificate, set tls.cert and tls.key of the mirror", err)
	}
	return err
}

// checkServer returns an error if the server cannot be a target.
func (conn *connection) checkServer(ctx context.Context) error {
	text, err := conn.redis.Info(ctx).Result()
	if err != nil && redis.HasErrorPrefix(err, "NOPERM") {
		return nil // not an error: the target's ACL may allow writes but forbid INFO
	}
	if err != nil {
		return classify(err)
	}

	info := externalredis.Info(text)
	switch {
	case info["phonond_version"] != "":
		return fmt.Errorf("%w: it is a phonond node", errRefused)
	case info["redis_mode"] == "cluster":
		return fmt.Errorf("%w: it is part of a Redis Cluster, whose transactions cannot span two slots", errRefused)
	case info["role"] == "slave":
		return fmt.Errorf("%w: it is a replica of %s", errRefused, info["master_host"])
	}
	return nil
}

// checkTransactions returns an error if the server rejects MULTI. The commands after a rejected MULTI would
// execute immediately, even if another node has become the writer.
func (conn *connection) checkTransactions(ctx context.Context) error {
	p := conn.redis.Pipeline()
	p.Do(ctx, "MULTI")
	p.Do(ctx, "EXEC")
	_, err := p.Exec(ctx)
	return classify(err)
}

// findDatabases records which databases the target does not have. If a SELECT failed inside a transaction, the
// following commands would modify the wrong database.
func (conn *connection) findDatabases(ctx context.Context, t *Target) error {
	p := conn.redis.Pipeline()
	found := map[int]*redis.Cmd{}
	for db := range command.Databases {
		if to, ok := t.database(db); ok && found[to] == nil {
			found[to] = p.Do(ctx, "SELECT", to)
		}
	}
	back := p.Do(ctx, "SELECT", conn.cursorDB)
	if _, err := p.Exec(ctx); back.Err() != nil {
		return classify(err)
	}

	for to, reply := range found {
		if reply.Err() != nil {
			conn.missingDBs = append(conn.missingDBs, to)
		}
	}
	slices.Sort(conn.missingDBs)
	conn.selection = t.selection(conn.missingDBs)
	return nil
}
