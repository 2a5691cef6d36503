package rpc

import (
	"context"
	"errors"
	"net"
	"slices"
	"strconv"
	"sync/atomic"
	"testing"
	"time"

	"phonond/cluster/internal/group/groupapi"
	"phonond/fsm/oplog"
)

// relayedConn is a connection on a slow path, which a test can supersede.
type relayedConn struct {
	net.Conn
	superseded, closed atomic.Bool
}

func (c *relayedConn) Superseded() bool { return c.superseded.Load() }

func (c *relayedConn) Close() error {
	c.closed.Store(true)
	return c.Conn.Close()
}

func TestSupersededConnectionIsReplacedWithoutLoss(t *testing.T) {
	bubble(t, func(r *harness) {
		t := r.t
		relay, dialDirectly := r.net.Host("relay", ""), r.x.Links.Dial
		r.net.Latency("relay", "e", 400*time.Millisecond) // so that frames on the new connection could overtake
		old := new(relayedConn)
		r.x.Links = dialer(func(ctx context.Context, to string) (_ net.Conn, err error) {
			if old.Superseded() {
				return dialDirectly(ctx, to)
			}
			old.Conn, err = relay.Dial(ctx, to+":7379")
			return old, err
		})
		r.e.Register(map[string]Handler{"slow": func([]byte) ([]byte, error) { time.Sleep(8 * time.Second); return nil, nil }})
		called, waited := make(chan error, 1), make(chan error, 1)
		go func() { _, err := r.x.Call(t.Context(), "e", "slow", nil); called <- err }()
		wait := oplog.Request{Kind: oplog.Wait, ProposerID: proposer, Seq: 1, Calls: calls("BLPOP", "list", "0")}
		r.x.Peer("e").Forward("east",
			&groupapi.Request{Request: wait, Encoded: wait.Append(nil), Wait: &groupapi.Wait{Since: time.Now()}},
			func(a Reply) { waited <- a.Err })

		var sent []string
		for i := range 400 {
			old.superseded.Store(i >= 100)
			sent = append(sent, strconv.Itoa(i))
			r.x.Notify("e", Origin{}, []byte(sent[i]), func(_ []byte, err error) {
				if err != nil {
					t.Errorf("notification %d: %v", i, err)
				}
			})
			time.Sleep(10 * time.Millisecond)
		}
		if err := <-called; err != nil {
			t.Errorf("the slow call: %v", err)
		}
		time.Sleep(time.Second)
		if !slices.Equal(r.received, sent) || !old.closed.Load() {
			t.Fatalf("the old connection is closed: %v; received %v", old.closed.Load(), r.received)
		}
		if err := <-waited; !errors.Is(err, groupapi.ErrUncertain) {
			t.Errorf("the blocking call = %v, want an error that has it resent", err)
		}
	})
}
