package mirrortoredis

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"strings"
	"time"

	"github.com/redis/go-redis/v9"

	"phonond/redisproto/externalredis"
)

// Timeouts for the target. The copier reconnects after a timeout.
const (
	dialTimeout  = 2 * time.Second
	replyTimeout = 10 * time.Second
	// othersTimeout is how long dial waits for the remaining addresses once it has found a master.
	othersTimeout = time.Second
)

// Transaction errors. They indicate whether the transaction was executed:
//
//   - errPartial: executed, but some commands failed. It may wrap errFull or errRefused as the cause.
//   - errCursorChanged, errFull or errRefused without errPartial: not executed. However, if another client
//     changes the cursor right after the transaction, errCursorChanged or errRefused is possible even though
//     it was executed.
//   - any other error: the outcome is unknown, and the connection must be closed.
var (
	// errPartial is returned when a command of the transaction failed; the others were executed, and
	// the cursor was updated.
	errPartial = errors.New("some commands in a transaction failed")
	// errCursorChanged is returned when another client has changed the cursor.
	errCursorChanged = errors.New("another node has written to the target")
	// errFull is returned when the target is out of memory.
	errFull = errors.New("the target is out of memory")
	// errRefused is returned when the target rejects writes or is unsafe to write to. Retrying helps only after
	// an operator has changed the target or the configuration.
	errRefused = errors.New("the mirror cannot write to this Redis")
)

// connection is a connection to the target Redis. Every write on it is guarded by WATCH: it takes effect only
// if the cursor (the mirror's progress hash) is unchanged since this connection last read it.
type connection struct {
	client     *redis.Client
	redis      *redis.Conn
	addr       string
	remote     guarded[netip.Addr] // the IP address that addr has led to
	key        string              // key of the cursor, the hash that records the mirror's progress
	cursorDB   int                 // the database that holds the cursor; it is selected between transactions
	cursor     cursor              // the cursor as last read from the target
	missingDBs []int               // configured databases that the target does not have
	selection  string              // checksum of the settings that choose which keys to copy: see [Target.selection]
	scope      string              // the [scope] that the settings ask for in this server
	server     server              // as last read
	history    history             // as last read
	opened     time.Time           // when the dial began
	stop       func() bool         // keeps the end of the dial's context from closing the connection
}

func (conn *connection) close() {
	conn.stop()
	_ = conn.redis.Close()
	_ = conn.client.Close()
}

// identity tells the server from others, also at the same address, as far as it permits INFO.
func (conn *connection) identity() string {
	if conn.server.runID == "" {
		return conn.addr + "/" + conn.remote.load().String()
	}
	return conn.addr + " " + conn.server.runID
}

// watch WATCHes and reads the cursor, so that the next transaction fails if the cursor changes.
func (conn *connection) watch(ctx context.Context) error {
	p := conn.redis.Pipeline()
	noteCursor := conn.addWatch(ctx, p)
	_, _ = p.Exec(ctx)
	return noteCursor()
}

// addWatch queues the commands of watch on a pipeline. Call noteCursor after executing the pipeline to store
// the cursor.
func (conn *connection) addWatch(ctx context.Context, p redis.Pipeliner) (noteCursor func() error) {
	p.Do(ctx, "UNWATCH") // otherwise an earlier cursor change would abort the next transaction
	watch := p.Do(ctx, "WATCH", conn.key)
	at := p.Do(ctx, readCursor(conn.key)...)
	return func() error {
		if err := cmp.Or(watch.Err(), at.Err()); err != nil {
			return classify(err)
		}
		next, err := parseCursor(at.Val())
		if err != nil {
			return fmt.Errorf("%w: the key %s of database %d %w: delete it if nothing else uses it",
				errRefused, conn.key, conn.cursorDB, err)
		}
		conn.cursor = next
		return nil
	}
}

// commit executes a transaction that also updates the cursor, and then rereads the cursor. The transaction may
// have been executed despite an error: see errPartial.
//
// A hung target may execute the transaction much later. If it does so after until (Unix ms, 0 for no limit),
// the transaction deletes the cursor, which forces a full resync.
func (conn *connection) commit(ctx context.Context, commands [][]any, next cursor, until int64) error {
	p := conn.redis.Pipeline()
	p.Do(ctx, "MULTI")
	for _, c := range commands {
		p.Do(ctx, c...)
	}
	p.Do(ctx, "SELECT", conn.cursorDB)
	p.Do(ctx, next.write(conn.key)...)
	if until != 0 {
		// PEXPIREAT deletes the cursor at once if the time has passed. Otherwise PERSIST undoes it.
		p.Do(ctx, "PEXPIREAT", conn.key, until)
		p.Do(ctx, "PERSIST", conn.key)
	}
	return conn.exec(ctx, p, next)
}

// commitCursor updates only the cursor, even in a target that is out of memory.
func (conn *connection) commitCursor(ctx context.Context, next cursor) error {
	err := conn.commit(ctx, nil, next, 0)
	if errors.Is(err, errFull) {
		err = conn.deleteByScript(ctx, conn.cursorDB, nil, next)
	}
	return err
}

// deleteByScript deletes keys from one database and updates the cursor. It replaces commit when the target is
// out of memory: Redis then rejects any transaction that may allocate, but lets a script write once it has
// called DEL.
func (conn *connection) deleteByScript(ctx context.Context, db int, keys []any, next cursor) error {
	args := []any{"EVAL", deleteScript, 1, conn.key, db, conn.cursorDB, len(cursorFields)}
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

// outcome returns errCursorChanged if another node has written to the target: either WATCH aborted the
// transaction, or the cursor read afterwards differs from the one just written.
func (conn *connection) outcome(err error, next cursor) error {
	if errors.Is(err, redis.Nil) || err == nil && conn.cursor != next {
		return errCursorChanged
	}
	return classify(err)
}

// deleteScript deletes keys from database ARGV[1] and updates the cursor (KEYS[1] in database ARGV[2]),
// provided that the cursor has the expected value. ARGV[3] is the number of cursor fields. A name, expected
// value and new value follow for each field, and then the keys to delete.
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
		return classify(first) // the first error is more specific than EXECABORT
	}

	// EXEC returns one reply per queued command. commands starts with MULTI, so reply i belongs to command i+1.
	replies, _ := done.Val().([]any)
	for i, r := range replies {
		if errReply, ok := r.(error); ok {
			return fmt.Errorf("%w: %s: %w", errPartial, commands[i+1].Name(), classify(errReply))
		}
	}
	return conn.outcome(done.Err(), next)
}

// do executes one command in a database.
func (conn *connection) do(ctx context.Context, db int, args ...any) (reply *redis.Cmd, err error) {
	p := conn.redis.Pipeline()
	p.Do(ctx, "SELECT", db)
	reply = p.Do(ctx, args...)
	p.Do(ctx, "SELECT", conn.cursorDB)
	_, err = p.Exec(ctx)
	return reply, classify(err)
}

// length returns a key's element count, or its size in bytes for a string.
func (conn *connection) length(ctx context.Context, db int, key, kind string) (int, error) {
	n, err := conn.do(ctx, db, externalredis.Types[kind].Length, key)
	if err != nil {
		return 0, err
	}
	return n.Int()
}

// cursors reads the cursors under the given keys. One that is missing or invalid is zero: its own group reports that.
func (conn *connection) cursors(ctx context.Context, db int, keys []string) ([]cursor, error) {
	p := conn.redis.Pipeline()
	p.Do(ctx, "SELECT", db)
	replies := make([]*redis.Cmd, len(keys))
	for i, key := range keys {
		replies[i] = p.Do(ctx, readCursor(key)...)
	}
	p.Do(ctx, "SELECT", conn.cursorDB)
	if _, err := p.Exec(ctx); err != nil && !externalredis.IsReply(err) {
		return nil, err
	}

	cursors := make([]cursor, len(keys))
	for i, reply := range replies {
		if err := reply.Err(); err != nil && !redis.HasErrorPrefix(err, "WRONGTYPE") {
			return nil, classify(err)
		}
		cursors[i], _ = parseCursor(reply.Val())
	}
	return cursors, nil
}

// missing reports for each key whether a database lacks it under the prefix.
func (conn *connection) missing(ctx context.Context, db int, prefix string, keys []string) ([]bool, error) {
	missing := make([]bool, len(keys))
	args := []any{"EXISTS"}
	for _, key := range keys {
		args = append(args, prefix+key)
	}
	count, err := conn.do(ctx, db, args...)
	if err != nil || count.Val() == int64(len(keys)) {
		return missing, err
	}

	p := conn.redis.Pipeline()
	p.Do(ctx, "SELECT", db)
	replies := make([]*redis.IntCmd, len(keys))
	for i, key := range keys {
		replies[i] = p.Exists(ctx, prefix+key)
	}
	p.Do(ctx, "SELECT", conn.cursorDB)
	if _, err := p.Exec(ctx); err != nil {
		return nil, classify(err)
	}
	for i, reply := range replies {
		missing[i] = reply.Val() == 0
	}
	return missing, nil
}

// scan returns one page of a database's keys that match a pattern. from and next are SCAN cursors; next is "0" at the
// end. A database that the server lacks is empty: an old cursor may name one.
func (conn *connection) scan(ctx context.Context, db int, from, match string) (keys []string, next string, err error) {
	found, err := conn.do(ctx, db, "SCAN", from, "MATCH", match, "COUNT", scanCount)
	if externalredis.IsNoSuchDB(err) {
		return nil, "0", nil
	}
	if err != nil {
		return nil, "", err
	}
	reply, _ := found.Val().([]any)
	if len(reply) != 2 {
		return nil, "", errors.New("invalid SCAN reply from the target")
	}
	next, _ = reply[0].(string)
	return externalredis.Texts(nil, reply[1]), next, nil
}

// scanCount is the COUNT argument of SCAN.
const scanCount = 1000

// classify wraps an error reply in errFull or errRefused where one applies.
func classify(err error) error {
	if err == nil || !externalredis.IsReply(err) {
		return err
	}
	text := err.Error()
	switch {
	case strings.Contains(text, "OOM "):
		return fmt.Errorf("%w: %s", errFull, text)
	case isRefusal(text):
		return fmt.Errorf("%w: %s", errRefused, text)
	}
	return err
}

// isRefusal reports whether an error reply will recur until an operator changes something.
func isRefusal(text string) bool {
	switch code, _, _ := strings.Cut(text, " "); code {
	case "READONLY", "NOAUTH", "WRONGPASS", "NOPERM", "MISCONF", "DENIED", "MOVED", "CROSSSLOT":
		return true
	}
	return strings.Contains(text, "invalid password") || strings.Contains(text, "without any password")
}
