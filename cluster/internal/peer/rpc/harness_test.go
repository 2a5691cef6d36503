package rpc

import (
	"bufio"
	"context"
	"errors"
	"log/slog"
	"net"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"phonond/cluster/internal/group"
	"phonond/cluster/internal/group/groupapi"
	"phonond/cluster/internal/group/leadership"
	"phonond/cluster/internal/group/storage"
	"phonond/cluster/test/simnet"
	"phonond/fsm"
	"phonond/fsm/oplog"
	"phonond/redisproto/command"
	"phonond/scripts/harness/virtualtime"
)

// harness is two nodes on a simulated network: e, which holds the only replica of group east, and x.
type harness struct {
	t        *testing.T
	net      *simnet.Network
	e, x     *Peers
	east     *group.Group
	seq      uint64
	received []string // the notifications that e has handled
	served   sync.WaitGroup
}

var dataTable = fsm.DataCommands()

// bubble runs test in virtual time.
func bubble(t *testing.T, test func(r *harness)) {
	virtualtime.Test(t, func(t *testing.T) {
		r := &harness{t: t, net: simnet.New()}
		t.Cleanup(func() {
			r.served.Wait()
			time.Sleep(5 * time.Minute) // lets raft's last timers fire
		})
		var err error
		r.east, err = group.Open(group.Config{
			Name: "east", Node: "e", Storage: storage.Memory(), Stream: soloStream{r.listen("raft")},
			Servers: []raft.Server{{ID: "e", Address: "e"}}, Machine: fsm.Config{Group: "east", Table: dataTable},
			Timing: group.DefaultTiming(), Limits: group.DefaultLimits(),
			Clocks: leadership.Clocks{WallTime: func(int64) int64 { return time.Now().UnixMilli() }},
			Log:    slog.New(slog.DiscardHandler), Fatal: func(err error) { t.Error(err) },
		})
		if err != nil {
			t.Fatal(err)
		}
		defer r.east.Close()
		for !r.east.IsLeader() {
			time.Sleep(10 * time.Millisecond)
		}
		r.submit(oplog.Request{Kind: oplog.RegisterProposer, ProposerID: proposer, Node: "x"})
		r.e, r.x = r.newPeers("e"), r.newPeers("x")
		r.e.RegisterNotify(func(in []byte) ([]byte, error) {
			if string(in) == "garbage" {
				return nil, errors.New("malformed")
			}
			r.received = append(r.received, string(in))
			return append([]byte("got "), in...), nil
		})
		ln := r.listen("e")
		r.served.Go(func() { r.e.Serve(ln) })
		test(r)
	})
}

func (r *harness) listen(host string) net.Listener {
	ln, err := r.net.Host(host, "").Listen(host + ":7379")
	if err != nil {
		r.t.Fatal(err)
	}
	r.t.Cleanup(func() { ln.Close() })
	return ln
}

func (r *harness) newPeers(name string) *Peers {
	host := r.net.Host(name, "")
	p := New(Config{
		Self: name, Commands: dataTable, Log: slog.New(slog.DiscardHandler),
		Replicas: eastOnly{r}, Metadata: new(fakeMetadata),
		Links: dialer(func(ctx context.Context, to string) (net.Conn, error) { return host.Dial(ctx, to+":7379") }),
	})
	r.t.Cleanup(p.Close)
	return p
}

// soloStream is the stream layer of a group with one replica.
type soloStream struct{ net.Listener }

func (soloStream) Dial(raft.ServerAddress, time.Duration) (net.Conn, error) {
	return nil, net.ErrClosed
}

// proposer is a proposer id that is registered with group east.
const proposer = 7

func (r *harness) submit(req oplog.Request) {
	done := make(chan error, 1)
	r.east.Submit(groupapi.Request{Request: req, Encoded: req.Append(nil)}, func(res groupapi.Result) { done <- res.Err })
	if err := <-done; err != nil {
		r.t.Fatal(err)
	}
}

// write applies a command to group east.
func (r *harness) write(args ...string) {
	r.seq++
	r.submit(oplog.Request{Kind: oplog.Run, ProposerID: proposer, Seq: r.seq, Acked: r.seq, Calls: calls(args...)})
}

func calls(args ...string) []command.Call { return []command.Call{dataTable.Call(args...)} }

// fake starts a node that calls handle for each frame except the first ping, on a goroutine of its own. handle
// returns the payload of the reply, or nil for no reply; ok false breaks the connection.
func (r *harness) fake(name string, handle func(f frame) (payload []byte, ok bool)) {
	ln := r.listen(name)
	r.served.Go(func() {
		c, err := ln.Accept()
		if err != nil {
			return
		}
		defer c.Close()
		in := bufio.NewReader(c)
		readFrame(in)
		for f, err := readFrame(in); err == nil; f, err = readFrame(in) {
			r.served.Go(func() {
				if payload, ok := handle(f); !ok {
					c.Close()
				} else if payload != nil {
					c.Write(encodeFrame(frameReply, f.id, payload))
				}
			})
		}
	})
}

func encodeFrame(kind frameKind, id uint64, payload []byte) []byte {
	return appendFrame(nil, kind, id, func(b []byte) []byte { return append(b, payload...) })
}

// rawConn is a connection to node e on which a test reads and writes frames itself.
type rawConn struct {
	t  *testing.T
	in *bufio.Reader
	net.Conn
}

func (r *harness) dial() *rawConn {
	c, err := r.x.Links.Dial(context.Background(), "e")
	if err != nil {
		r.t.Fatal(err)
	}
	r.t.Cleanup(func() { c.Close() })
	return &rawConn{r.t, bufio.NewReader(c), c}
}

func (w *rawConn) send(kind frameKind, id uint64, payload []byte) {
	if _, err := w.Write(encodeFrame(kind, id, payload)); err != nil {
		w.t.Fatal(err)
	}
}

func (w *rawConn) receive() frame {
	f, err := readFrame(w.in)
	if err != nil {
		w.t.Fatal(err)
	}
	return f
}

// roundTrip sends a frame, always with the same id, and returns its reply.
func (w *rawConn) roundTrip(kind frameKind, payload []byte) Reply {
	w.send(kind, 5, payload)
	f := w.receive()
	if f.kind != frameReply || f.id != 5 {
		w.t.Fatalf("got frame %+v, want the reply to frame 5", f)
	}
	return decodeReply(f.payload, nil)
}

// dialer provides links over which no other node is ever heard.
type dialer func(ctx context.Context, node string) (net.Conn, error)

func (d dialer) Dial(ctx context.Context, node string) (net.Conn, error) { return d(ctx, node) }
func (dialer) Down(string) bool                                          { return true }

// eastOnly is a running node with the harness's replica of group east.
type eastOnly struct{ *harness }

func (eastOnly) Running() bool                         { return true }
func (e eastOnly) Replica(name string) (Replica, bool) { return e.east, name == "east" }

// fakeMetadata lets a test observe and stage recoveries.
type fakeMetadata struct {
	applyRecovery func(metadata []byte)
	outdated      func(group string, number uint64) bool
}

func (f *fakeMetadata) ApplyRecovery(metadata []byte) { f.applyRecovery(metadata) }

func (f *fakeMetadata) Outdated(group string, number uint64) bool { return f.outdated(group, number) }

func (*fakeMetadata) NodeIDs() []string { return nil }

func metadataOf(p *Peers) *fakeMetadata { return p.Metadata.(*fakeMetadata) }
