package expensive

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	"phonond/redisproto/resp"
	"phonond/scripts/harness/proctest"
)

// The TTL of the bystander's session, and the pause between its keep-alives. A long transaction delays them, by tens of
// seconds on a busy machine.
const (
	bystanderTTL   = time.Minute
	bystanderPause = 250 * time.Millisecond
)

// bystander is a well-behaved client that holds a lock in a session.
type bystander struct {
	conn           *proctest.Conn
	session, token string
	slowest        time.Duration // its slowest command
}

func newBystander(node *proctest.Node) (*bystander, error) {
	conn, err := node.Dial()
	if err != nil {
		return nil, err
	}
	b := &bystander{conn: conn, session: "bystander@" + region}
	replies, err := conn.MustPipe([][]string{
		{"SELECT", "1"},
		{"SESSION.OPEN", strconv.FormatInt(bystanderTTL.Milliseconds(), 10), "ID", "bystander"},
		{"LOCK.ACQUIRE", "bystander", "owner", "0", "SESSION", b.session},
	})
	if err != nil {
		conn.Close()
		return nil, err
	}
	b.token = strconv.FormatInt(replies[2].Elems[0].Int, 10)
	return b, nil
}

// run keeps the session alive until ctx is done. It fails at any error, and if the lock is lost.
func (b *bystander) run(ctx context.Context) error {
	defer b.conn.Close()
	for last := false; !last; proctest.Sleep(ctx, bystanderPause) {
		last = ctx.Err() != nil
		if _, err := b.do("SESSION.KEEPALIVE", b.session); err != nil {
			return err
		}
		held, err := b.do("LOCK.CHECK", "bystander", b.token)
		if err != nil {
			return err
		}
		if held.Int != 1 {
			return errors.New("the bystander has lost its lock")
		}
	}
	return nil
}

// do runs a command that must succeed within the session's TTL.
func (b *bystander) do(args ...string) (reply resp.Value, err error) {
	ctx, cancel := context.WithTimeout(context.Background(), bystanderTTL)
	defer cancel()
	began := time.Now()
	if err = b.conn.Send(args...); err == nil {
		reply, err = b.conn.Wait(ctx)
	}
	b.slowest = max(b.slowest, time.Since(began))
	if reply.IsError() {
		err = errors.New(reply.Str)
	}
	if err != nil {
		return reply, fmt.Errorf("the bystander's %s: %w", args[0], err)
	}
	return reply, nil
}
