package sessionlease

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"phonond/cluster/internal/group/leadertest"
	"phonond/cluster/internal/peer/rpc"
	"phonond/fsm"
	"phonond/fsm/errtext"
	"phonond/fsm/oplog"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
	"phonond/scripts/harness/virtualtime"
)

// testConn is a connection of a user with access to the keys that start with prefix.
type testConn struct {
	ctx          context.Context
	id           int64
	user, prefix string
}

func (c testConn) ID() int64                           { return c.id }
func (testConn) Addr() string                          { return "test" }
func (testConn) Name() string                          { return "" }
func (c testConn) Context() context.Context            { return c.ctx }
func (c testConn) Disconnected() bool                  { return c.ctx.Err() != nil }
func (testConn) SetPeerTimeout(time.Duration)          {}
func (testConn) SettleSession(context.Context, string) {}
func (c testConn) User() string                        { return c.user }
func (c testConn) MayUse(key string) bool              { return strings.HasPrefix(key, c.prefix) }
func (c testConn) MayUseAllKeys() bool                 { return c.prefix == "" }
func (testConn) DenySession(string)                    {}

// twoRegions is the metadata of a cluster with the groups east and west.
type twoRegions struct{}

func (twoRegions) Regions() []string { return []string{"east", "west"} }

// fakeRouter runs calls one by one, and places all keys in west.
type fakeRouter func(ctx context.Context, group string, c command.Call) (resp.Value, error)

func (fakeRouter) Owner(command.Call) (string, bool) { return "west", true }

func (fakeRouter) MayOmit(string) bool { return false }

func (f fakeRouter) Run(ctx context.Context, group string, calls []command.Call) ([]resp.Value, error) {
	var replies []resp.Value
	for _, c := range calls {
		v, err := f(ctx, group, c)
		if err != nil {
			return nil, err
		}
		replies = append(replies, v)
	}
	return replies, nil
}

// newSessions returns Sessions whose home group is east and whose keys are all in west. run fakes the groups.
func newSessions(t *testing.T, run func(ctx context.Context, group string, c command.Call) (resp.Value, error)) *Sessions {
	s := New(Config{
		Peers: rpc.New(rpc.Config{Self: "east-1"}), Home: "east", Metadata: twoRegions{}, Commands: fsm.DataCommands(),
		Timeout: 10 * time.Second, Detached: t.Context(), Router: fakeRouter(run),
		ErrorReply: func(err error) resp.Value { return resp.Err("CLUSTERDOWN " + err.Error()) },
	})
	t.Cleanup(s.Close)
	return s
}

// apply applies a call in a group.
func apply(group *leadertest.Leader, c command.Call) resp.Value {
	request := oplog.Request{Kind: oplog.FromLeader, Calls: []command.Call{c}}
	return group.Apply(request.Append(nil))[0].Replies[0]
}

// someHead is a reply of SESSION.HEAD.
var someHead = resp.List(resp.Int(7), resp.Str(""), resp.Str(""), resp.Int(5000), resp.Int(0))

// renewed returns a reply of SESSION.RENEW. Each sub-session is a list of its group, and whether it is open.
func renewed(subsessions ...resp.Value) resp.Value {
	return resp.List(someHead, resp.List(append([]resp.Value{resp.Int(5000), resp.Int(0)}, subsessions...)...))
}

// A keep-alive must reach a group in which the session is still being opened: the client may soon lock a key
// there.
func TestKeepAliveReachesGroupInWhichSessionIsBeingOpened(t *testing.T) {
	for name, there := range map[string]bool{"there already": true, "not there yet": false} {
		asked := 0
		s := newSessions(t, func(_ context.Context, group string, c command.Call) (resp.Value, error) {
			if group == "east" {
				return renewed(resp.List(resp.Str("west"), resp.Int(0))), nil
			}
			asked++
			if !there {
				return errtext.NoSession, nil
			}
			return renewed(), nil
		})
		v := s.KeepAlive(testConn{ctx: t.Context()}, [][]byte{nil, []byte("s@east")})
		if asked != 1 || len(v.Elems) != 2 {
			t.Errorf("%s: sub-session got %d keep-alives, reply %+v; want 1 and success", name, asked, v)
		}
	}
}

// The GRACE period may be longer than the session's TTL.
func TestSessionOutlivesConnectionForGracePeriod(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		var heard, ended time.Time
		east := leadertest.New(fsm.Config{})
		s := newSessions(t, func(_ context.Context, _ string, c command.Call) (resp.Value, error) {
			switch c.Spec.Name {
			case fsm.SessionRenew:
				heard = time.Now()
			case fsm.SessionStop:
				ended = time.Now()
			}
			return apply(east, c), nil
		})
		conn, hangUp := context.WithCancel(t.Context())
		s.Open(testConn{ctx: conn}, [][]byte{nil, []byte("1000"), []byte("CONN"), []byte("GRACE"), []byte("10000")})
		time.Sleep(5 * time.Second)
		hangUp()
		closed := time.Now()
		time.Sleep(time.Minute)
		synctest.Wait() // orders the writes in Run before the reads below
		if since := ended.Sub(closed); since != 10*time.Second || ended.Sub(heard) > time.Second {
			t.Errorf("session closed %v after its connection and %v after its last keep-alive; want 10s and at most 1s", since, ended.Sub(heard))
		}
	})
}

// The timeout applies to the whole command, not to each group that it contacts.
func TestSessionCommandTimeoutSpansAllGroups(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		s := newSessions(t, func(ctx context.Context, _ string, c command.Call) (resp.Value, error) {
			select {
			case <-ctx.Done():
				return resp.Value{}, ctx.Err()
			case <-time.After(6 * time.Second):
			}
			if c.Spec.Name == fsm.SessionHead {
				return someHead, nil
			}
			return renewed(resp.List(resp.Str("west"), resp.Int(1))), nil
		})
		for name, ask := range map[string]func(Conn, [][]byte) resp.Value{"keepalive": s.KeepAlive, "close": s.CloseSession} {
			began := time.Now()
			v := ask(testConn{ctx: t.Context()}, [][]byte{[]byte(name), []byte("s@east")})
			if took := time.Since(began); took > 10*time.Second || !v.IsError() {
				t.Errorf("%s = %+v after %v, want an error within 10s", name, v, took)
			}
		}
	})
}

// A session is lost if it expires in another group before its own group records it as open there. Its own group
// may be leaderless for longer than the TTL, and the client may have disconnected.
func TestSessionStaysAliveInOtherGroupWhileItsOwnGroupIsLeaderless(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		const ttl = 2 * time.Second
		var heard atomic.Pointer[time.Time]
		var noted atomic.Bool
		s := newSessions(t, func(ctx context.Context, group string, c command.Call) (resp.Value, error) {
			switch {
			case group == "west":
				heard.Store(new(time.Now()))
				return renewed(), nil
			case len(c.Args) == 3: // the first SESSION.PART announces that the session is about to be opened in west
				return resp.List(resp.Int64(ttl.Milliseconds()), resp.Str(""), resp.Str(""), resp.Str(""), resp.Int(7)), nil
			default:
				time.Sleep(5 * ttl)
				noted.Store(true)
				if silent := time.Since(*heard.Load()); silent >= ttl {
					t.Errorf("sub-session was recorded %v after its last keep-alive, past its TTL", silent)
				}
			}
			return resp.OK, nil
		})
		client, hangUp := context.WithTimeout(t.Context(), time.Second)
		defer hangUp()
		acquire := fsm.DataCommands().Call("LOCK.ACQUIRE", "k", "me", "0", "SESSION", "s@east")
		if errReply := s.Prepare(client, []command.Call{acquire}); !strings.HasPrefix(errReply.Str, "TRYAGAIN") {
			t.Errorf("unexpected Prepare result %+v", errReply)
		}
		time.Sleep(time.Minute)
		if !noted.Load() {
			t.Error("sub-session was not opened after the client disconnected")
		}
	})
}

// A client can reuse an id as soon as the session is closed in its own group.
func TestCloseSparesTheSubsessionOfALaterSession(t *testing.T) {
	for born, wantLocks := range map[string]int64{"2": 0, "9": 1} {
		east, west := leadertest.New(fsm.Config{}), leadertest.New(fsm.Config{})
		east.Do("SESSION.PUT s@east 5000 - - - - 0 2")
		east.Do("SESSION.PART s@east west")
		west.Do("SESSION.PUT s@east 5000 - - - - 0 " + born)
		west.Do("LOCK.ACQUIRE k me 60000 SESSION s@east")
		s := newSessions(t, func(_ context.Context, group string, c command.Call) (resp.Value, error) {
			if group == "east" {
				return apply(east, c), nil
			}
			return apply(west, c), nil
		})

		reply, _ := s.closeEverywhere(t.Context(), head{id: "s@east", incarnation: 2}, "disconnected", "")
		if locks := west.Do("EXISTS k").Int; reply.Int != 1 || locks != wantLocks {
			t.Errorf("closing incarnation 2 = %v, and leaves %d locks of incarnation %s, want %d", reply, locks, born, wantLocks)
		}
	}
}
