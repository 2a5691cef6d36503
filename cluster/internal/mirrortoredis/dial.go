package mirrortoredis

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"slices"
	"syscall"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/maintnotifications"

	"phonond/redisproto"
	"phonond/redisproto/command"
	"phonond/redisproto/externalredis"
)

// dialAll connects to the addresses that respond as masters. It returns at least one connection, in the order of the
// addresses, or an error.
//
// It is not a method of Target, because importers would reach the Redis client through its result.
func dialAll(ctx context.Context, t *Target, key string) ([]*connection, error) {
	answers := make(chan dialResult, len(t.Addresses))
	for i, addr := range t.Addresses {
		go func() {
			conn, err := dialTo(ctx, t, addr, key)
			answers <- dialResult{at: i, conn: conn, err: err}
		}()
	}

	var late <-chan time.Time
	conns := make([]*connection, len(t.Addresses))
	errs := make([]error, len(t.Addresses))
	for left := len(t.Addresses); left > 0; left-- {
		select {
		case a := <-answers:
			conns[a.at] = a.conn
			if a.err != nil {
				errs[a.at] = fmt.Errorf("%s: %w", t.Addresses[a.at], a.err)
			} else if late == nil {
				late = time.After(othersTimeout)
			}
		case <-late:
			go discard(answers, left)
			left = 0
		}
	}
	if conns = slices.DeleteFunc(conns, func(conn *connection) bool { return conn == nil }); len(conns) > 0 {
		return conns, nil
	}
	return nil, errors.Join(errs...)
}

// dialResult is the outcome of dialing one of the target's addresses.
type dialResult struct {
	at   int // the index of the address
	conn *connection
	err  error
}

// discard closes the connections of the next n results.
func discard(answers <-chan dialResult, n int) {
	for range n {
		if a := <-answers; a.err == nil {
			a.conn.close()
		}
	}
}

// newConnection returns a connection that its first command opens.
func newConnection(ctx context.Context, t *Target, addr, key string) *connection {
	conn := &connection{addr: addr, key: key, cursorDB: t.cursorDB(), opened: time.Now()}
	o := &redis.Options{
		Addr:                     addr,
		Username:                 t.Username,
		Password:                 t.Password,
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
	o.Dialer = externalredis.WithCloseReason(func(ctx context.Context, network, addr string) (net.Conn, error) {
		raw, err := t.dialer()(ctx, network, addr)
		if err == nil {
			remote, _ := netip.ParseAddrPort(raw.RemoteAddr().String())
			conn.remote.store(plainIP(remote.Addr()))
		}
		return raw, err
	})
	conn.client = redis.NewClient(o)
	conn.redis = conn.client.Conn()
	// Only closing the connection interrupts a pending read; cancelling ctx does not. Delay the close so that
	// this node can still give up the writer role in the target.
	conn.stop = context.AfterFunc(ctx, func() { time.AfterFunc(resignTimeout, func() { _ = conn.client.Close() }) })
	return conn
}

func (t *Target) dialer() externalredis.Dialer {
	plain := &net.Dialer{Timeout: dialTimeout, Resolver: t.resolver}
	if t.TLS == nil {
		// Control gets each resolved address before anything is sent to it.
		plain.Control = func(_, addr string, _ syscall.RawConn) error { return t.checkPlaintext(addr) }
		return plain.DialContext
	}
	return (&tls.Dialer{NetDialer: plain, Config: t.TLS}).DialContext
}

// checkPlaintext returns an error unless the password and the keys may go to an IP address and port without TLS.
func (t *Target) checkPlaintext(addr string) error {
	to, err := netip.ParseAddrPort(addr)
	if t.PublicPlaintext || err == nil && !redisproto.IsPublic(to.Addr()) {
		return nil
	}
	return fmt.Errorf("%w: its address is not private, so the password and the keys could cross the internet in the clear: "+
		"set tls.enabled of the mirror to true, or to false if the network is yours", errRefused)
}

func dialTo(ctx context.Context, t *Target, addr, key string) (*connection, error) {
	conn := newConnection(ctx, t, addr, key)
	err := conn.checkServer(ctx)
	if err == nil {
		err = conn.checkTransactions(ctx)
	}
	if err == nil {
		err = conn.findDatabases(ctx, t)
	}
	if err == nil {
		err = conn.readServer(ctx)
	}
	if err == nil {
		err = conn.watch(ctx)
	}
	if err != nil {
		conn.close()
		return nil, t.explain(ctx, addr, err)
	}
	return conn, nil
}

// explain adds a hint to a connection error that may be caused by wrong TLS settings.
func (t *Target) explain(ctx context.Context, addr string, err error) error {
	var op *net.OpError
	var why *externalredis.Error
	closed := errors.Is(err, io.EOF) || errors.Is(err, syscall.ECONNRESET) || errors.Is(err, syscall.EPIPE)
	switch {
	case errors.As(err, &why): // the error already has an explanation
	case errors.As(err, &op) && op.Op == "dial": // no connection was made, so TLS is not the cause
	case t.TLS == nil && closed:
		return fmt.Errorf("%w: if this port accepts only TLS, set tls.enabled of the mirror", err)
	case t.TLS != nil && errors.Is(err, context.DeadlineExceeded) && speaksPlaintext(ctx, addr):
		return fmt.Errorf("%w: this port does not use TLS: correct the address, or unset tls.enabled of the mirror", err)
	case t.TLS != nil && closed && t.TLS.Certificates == nil:
		return fmt.Errorf("%w: if this port requires a client certificate, set tls.cert and tls.key of the mirror", err)
	}
	return err
}

// speaksPlaintext reports whether a server replies to a PING without TLS. A TLS handshake times out both with such a
// server and with one that hangs.
func speaksPlaintext(ctx context.Context, addr string) bool {
	conn, err := (&net.Dialer{Timeout: othersTimeout}).DialContext(ctx, "tcp", addr)
	if err != nil {
		return false
	}
	defer conn.Close()
	_ = conn.SetDeadline(time.Now().Add(othersTimeout))
	_, _ = conn.Write([]byte("PING\r\n"))
	var first [1]byte
	_, err = conn.Read(first[:])
	return err == nil && (first[0] == '+' || first[0] == '-')
}

var errClusterMode = fmt.Errorf(
	"%w: it is part of a Redis Cluster, whose transactions cannot span two slots: use a standalone server", errRefused)

// checkServer returns an error if the server cannot be a target.
func (conn *connection) checkServer(ctx context.Context) error {
	text, err := conn.redis.Info(ctx).Result()
	if err != nil && redis.HasErrorPrefix(err, "NOPERM") {
		// The target's ACL may allow writes but forbid INFO. Cluster mode still shows in a command with two keys.
		if redis.HasErrorPrefix(conn.redis.Exists(ctx, conn.key, conn.key+":part").Err(), "CROSSSLOT") {
			return errClusterMode
		}
		return nil
	}
	if err != nil {
		return classify(err)
	}

	info := externalredis.Info(text)
	conn.server.runID = info["run_id"]
	switch {
	case info["phonond_version"] != "":
		return fmt.Errorf("%w: it is a phonond node", errRefused)
	case externalredis.Mode(info) == "cluster":
		return errClusterMode
	case externalredis.Mode(info) == "sentinel":
		return fmt.Errorf("%w: it is a Sentinel: list the master and its replicas in the mirror's addresses", errRefused)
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
	conn.scope = t.scope(conn.missingDBs).String()
	return nil
}
