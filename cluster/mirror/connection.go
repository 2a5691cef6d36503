package mirror

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/maintnotifications"

	"phonond/fsm"
	"phonond/redisproto/glob"
	"phonond/redisproto/upstream"
)

// Timeouts of the target. After a timeout the copier connects again.
const (
	dialTimeout  = 2 * time.Second
	replyTimeout = 10 * time.Second
	// othersTimeout is how long dial waits for the other addresses after one has answered as a
	// master.
	othersTimeout = time.Second
)

// Errors of a transaction. They say whether it was executed:
//
//   - errPartly: it was, except for some commands. The error may also wrap errFull or errRefused,
//     as the reason why a command failed.
//   - errMoved, errFull or errRefused without errPartly: it was not. But if somebody else changes the
//     cursor right after a transaction, the error can be errMoved or errRefused although the
//     transaction was executed.
//   - any other error: that is unknown, and the connection must be closed.
var (
	// errPartly is returned when a command of the transaction failed; the others were executed, and
	// the cursor was updated.
	errPartly = errors.New("some commands of a transaction failed")
	// errMoved is returned when somebody else has changed the cursor.
	errMoved = errors.New("another node has written to the target")
	// errFull is returned when the target has no free memory.
	errFull = errors.New("the target has no free memory")
	// errRefused is returned when the target does not accept writes, or must not be written to. A
	// retry helps only after somebody has changed the target or the configuration.
	errRefused = errors.New("the mirror cannot write to this Redis")
)

// connection is a connection to the target. A copier writes only over its connection, in
// transactions that have no effect unless the cursor is as this connection read it last.
type connection struct {
	client     *redis.Client
	redis      *redis.Conn
	addr       string
	key        string // the key of the cursor
	home       int    // the database of the cursor; it is selected between transactions
	cursor     cursor // as it was read last
	missingDBs []int  // databases that keys should be copied to, but that the target does not have
	choice     string // see [Target.choice]
	stop       func() bool
}

// dial connects to the address that answers as a master. If several do, it takes the one with the
// newest cursor, and the first in the list if they are equal: after a fail-over the old master may
// come back as a master, with old data.
func (t *Target) dial(ctx context.Context, key string) (*connection, error) {
	type answer struct {
		at   int
		conn *connection
		err  error
	}
	answers := make(chan answer, len(t.Addresses))
	for i, addr := range t.Addresses {
		go func() {
			conn, err := t.dialTo(ctx, addr, key)
			answers <- answer{i, conn, err}
		}()
	}
	var best answer
	var late <-chan time.Time
	errs := make([]error, len(t.Addresses))
	for left := len(t.Addresses); left > 0; left-- {
		select {
		case a := <-answers:
			if a.err != nil {
				errs[a.at] = fmt.Errorf("%s: %w", t.Addresses[a.at], a.err)
				continue
			}
			if best.conn == nil {
				late = time.After(othersTimeout)
			} else if order := a.conn.cursor.compare(best.conn.cursor); order < 0 || order == 0 && a.at > best.at {
				a.conn.close()
				continue
			} else {
				best.conn.close()
			}
			best = a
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

func (t *Target) dialTo(ctx context.Context, addr, key string) (*connection, error) {
	conn := &connection{addr: addr, key: key, home: t.home()}
	o := &redis.Options{
		Addr: addr, Username: t.Username, Password: t.Password, TLSConfig: t.TLS, DB: conn.home,
		Protocol: 2, DisableIdentity: true, MaintNotificationsConfig: &maintnotifications.Config{Mode: maintnotifications.ModeDisabled},
		// No automatic retries: a command without a reply may have been executed. The copier finds
		// out by the cursor.
		MaxRetries: -1, DialerRetries: 1, DialTimeout: dialTimeout,
		ReadTimeout: replyTimeout, WriteTimeout: replyTimeout, ContextTimeoutEnabled: true, PoolSize: 1,
	}
	o.Dialer = upstream.WithCloseReason(redis.NewDialer(o))
	conn.client = redis.NewClient(o)
	conn.redis = conn.client.Conn()
	// Cancelling ctx does not end the wait for a reply, closing the connection does. It stays open
	// for a while, so that resign can write.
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

// explain adds a hint to the error of a new connection if the reason may be a wrong setting of TLS.
func (t *Target) explain(err error) error {
	var op *net.OpError
	var why *upstream.Error
	closed := errors.Is(err, io.EOF) || errors.Is(err, syscall.ECONNRESET) || errors.Is(err, syscall.EPIPE)
	switch {
	case errors.As(err, &why):
	case errors.As(err, &op) && op.Op == "dial":
	case t.TLS == nil && closed:
		return fmt.Errorf("%w: if this port accepts only TLS, set tls.enabled of the mirror", err)
	case t.TLS != nil && errors.Is(err, context.DeadlineExceeded):
		return fmt.Errorf("%w: if this port does not use TLS, unset tls.enabled of the mirror", err)
	case t.TLS != nil && closed && t.TLS.Certificates == nil:
		return fmt.Errorf("%w: if this port requires a client certificate, set tls.cert and tls.key of the mirror", err)
	}
	return err
}

func (conn *connection) close() {
	conn.stop()
	_ = conn.redis.Close()
	_ = conn.client.Close()
}

// checkServer returns an error if the server cannot be a target.
func (conn *connection) checkServer(ctx context.Context) error {
	text, err := conn.redis.Info(ctx).Result()
	if err != nil && redis.HasErrorPrefix(err, "NOPERM") {
		return nil // INFO is not permitted, but writing may be
	}
	if err != nil {
		return classify(err)
	}
	info := upstream.Info(text)
	switch {
	case info["phonond_version"] != "":
		return fmt.Errorf("%w: it is a node of phonond", errRefused)
	case info["redis_mode"] == "cluster":
		return fmt.Errorf("%w: it is part of a Redis Cluster, whose transactions cannot span two slots", errRefused)
	case info["role"] == "slave":
		return fmt.Errorf("%w: it is a replica of %s", errRefused, info["master_host"])
	}
	return nil
}

// checkTransactions returns an error if the server refuses MULTI. The commands after a refused
// MULTI would be executed at once, whatever the cursor is.
func (conn *connection) checkTransactions(ctx context.Context) error {
	p := conn.redis.Pipeline()
	p.Do(ctx, "MULTI")
	p.Do(ctx, "EXEC")
	_, err := p.Exec(ctx)
	return classify(err)
}

// watch reads the cursor. The next transaction fails if the cursor changes after that.
func (conn *connection) watch(ctx context.Context) error {
	p := conn.redis.Pipeline()
	noteCursor := conn.addWatch(ctx, p)
	_, _ = p.Exec(ctx)
	return noteCursor()
}

// addWatch adds the commands of watch to a pipeline. When the pipeline was executed, noteCursor
// stores the cursor that was read.
func (conn *connection) addWatch(ctx context.Context, p redis.Pipeliner) (noteCursor func() error) {
	p.Do(ctx, "UNWATCH") // else an earlier change of the cursor would make the next transaction fail
	watch := p.Do(ctx, "WATCH", conn.key)
	at := p.Do(ctx, readCursor(conn.key)...)
	return func() error {
		if err := cmp.Or(watch.Err(), at.Err()); err != nil {
			return classify(err)
		}
		next, err := parseCursor(at.Val())
		if err != nil {
			return fmt.Errorf("%w: the key %s of database %d %w: delete it if nothing else uses it", errRefused, conn.key, conn.home, err)
		}
		conn.cursor = next
		return nil
	}
}

// commit executes a transaction that also updates the cursor, and reads the cursor afterwards. Even
// if it returns an error, the transaction may have been executed: see the errors above.
//
// A target that hangs may execute the transaction much later. The parameter until is a unix time in
// ms, 0 for none. If this time has passed when the transaction is executed, the transaction deletes
// the cursor, so that a full resync follows.
func (conn *connection) commit(ctx context.Context, commands [][]any, next cursor, until int64) error {
	p := conn.redis.Pipeline()
	p.Do(ctx, "MULTI")
	for _, c := range commands {
		p.Do(ctx, c...)
	}
	p.Do(ctx, "SELECT", conn.home)
	p.Do(ctx, next.write(conn.key)...)
	if until != 0 {
		p.Do(ctx, "PEXPIREAT", conn.key, until)
		p.Do(ctx, "PERSIST", conn.key)
	}
	return conn.exec(ctx, p, next)
}

// deleteByScript deletes keys of one database and updates the cursor. It replaces commit when the
// target has no free memory: such a target refuses every transaction that may need memory, but a
// script may write there after it has called DEL.
func (conn *connection) deleteByScript(ctx context.Context, db int, keys []any, next cursor) error {
	args := []any{"EVAL", deleteScript, 1, conn.key, db, conn.home, len(cursorFields)}
	for i, v := range conn.cursor.values() {
		if !conn.cursor.exists() {
			v = ""
		}
		args = append(args, cursorFields[i], v, next.values()[i])
	}
	p := conn.redis.Pipeline()
	done := p.Do(ctx, append(args, keys...)...)
	noteCursor := conn.addWatch(ctx, p)
	_, _ = p.Exec(ctx)
	if err := noteCursor(); err != nil {
		return err
	}
	return conn.outcome(done.Err(), next)
}

// outcome returns errMoved if a transaction had no effect because the cursor had changed. It does
// so, too, if the cursor that was read after the transaction is not the one that it wrote: then
// another node has written since.
func (conn *connection) outcome(err error, next cursor) error {
	if errors.Is(err, redis.Nil) || err == nil && conn.cursor != next {
		return errMoved
	}
	return classify(err)
}

// deleteScript deletes keys of database ARGV[1] and updates the cursor, which is KEYS[1] in
// database ARGV[2], if the cursor is as expected. ARGV[3] is the number of the cursor's fields. For
// each field three arguments follow: its name, the expected value and the new value. After them
// come the keys to delete.
const deleteScript = `
local n, move = tonumber(ARGV[3]), {}
for i = 1, n do
  local name, old, new = ARGV[3*i+1], ARGV[3*i+2], ARGV[3*i+3]
  if (redis.call('HGET', KEYS[1], name) or '') ~= old then return false end
  move[2*i-1], move[2*i] = name, new
end
redis.call('SELECT', ARGV[1])
redis.call('DEL', KEYS[1] .. ':part')
for i = 3*n+4, #ARGV do redis.call('DEL', ARGV[i]) end
redis.call('SELECT', ARGV[2])
return redis.call('HMSET', KEYS[1], unpack(move))`

// exec executes a transaction that changes the cursor to next.
func (conn *connection) exec(ctx context.Context, p redis.Pipeliner, next cursor) error {
	done := p.Do(ctx, "EXEC")
	noteCursor := conn.addWatch(ctx, p)
	commands, first := p.Exec(ctx)
	if err := noteCursor(); err != nil {
		return err
	}
	if err := done.Err(); err != nil && !errors.Is(err, redis.Nil) {
		return classify(first) // the first error says more than that of EXEC
	}
	replies, _ := done.Val().([]any)
	for i, r := range replies {
		if fault, ok := r.(error); ok {
			return fmt.Errorf("%w: %s: %w", errPartly, commands[i+1].Name(), classify(fault))
		}
	}
	return conn.outcome(done.Err(), next)
}

// findDatabases finds out which databases the target lacks. If a SELECT failed within a
// transaction, the commands after it would change another database.
func (conn *connection) findDatabases(ctx context.Context, t *Target) error {
	p := conn.redis.Pipeline()
	found := map[int]*redis.Cmd{}
	for db := range fsm.Databases {
		if to, ok := t.database(db); ok && found[to] == nil {
			found[to] = p.Do(ctx, "SELECT", to)
		}
	}
	back := p.Do(ctx, "SELECT", conn.home)
	if _, err := p.Exec(ctx); back.Err() != nil {
		return classify(err)
	}
	for to, reply := range found {
		if reply.Err() != nil {
			conn.missingDBs = append(conn.missingDBs, to)
		}
	}
	slices.Sort(conn.missingDBs)
	conn.choice = t.choice(conn.missingDBs)
	return nil
}

// ask executes one command in a database.
func (conn *connection) ask(ctx context.Context, db int, args ...any) (reply *redis.Cmd, err error) {
	p := conn.redis.Pipeline()
	p.Do(ctx, "SELECT", db)
	reply = p.Do(ctx, args...)
	p.Do(ctx, "SELECT", conn.home)
	_, err = p.Exec(ctx)
	return reply, classify(err)
}

// length returns the number of elements of a key, or the bytes of a string.
func (conn *connection) length(ctx context.Context, db int, key, kind string) (int, error) {
	n, err := conn.ask(ctx, db, upstream.Types[kind].Length, key)
	if err != nil {
		return 0, err
	}
	return n.Int()
}

// scan returns a page of the keys of a database that have the prefix. from and next are cursors of
// SCAN; next is "0" at the end.
func (conn *connection) scan(ctx context.Context, db int, from, prefix string) (keys []string, next string, err error) {
	found, err := conn.ask(ctx, db, "SCAN", from, "MATCH", glob.Quote(prefix)+"*", "COUNT", scanCount)
	if err != nil {
		return nil, "", err
	}
	reply, _ := found.Val().([]any)
	if len(reply) != 2 {
		return nil, "", errors.New("the reply of the target to SCAN is invalid")
	}
	next, _ = reply[0].(string)
	return upstream.Texts(nil, reply[1]), next, nil
}

// scanCount is how many keys the target examines for one SCAN.
const scanCount = 1000

// classify wraps an error reply in errFull or errRefused if it means one of them.
func classify(err error) error {
	if err == nil || !upstream.IsReply(err) {
		return err
	}
	text := err.Error()
	switch word, _, _ := strings.Cut(text, " "); {
	case strings.Contains(text, "OOM "):
		return fmt.Errorf("%w: %s", errFull, text)
	case word == "READONLY", word == "NOAUTH", word == "WRONGPASS", word == "NOPERM", word == "MISCONF", word == "DENIED", word == "MOVED",
		word == "CROSSSLOT", strings.Contains(text, "invalid password"), strings.Contains(text, "without any password"):
		return fmt.Errorf("%w: %s", errRefused, text)
	}
	return err
}
