package rpc

import (
	"errors"
	"io"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"phonond/cluster/internal/group/groupapi"
	"phonond/fsm/oplog"
	"phonond/redisproto/command"
)

// rawCalls returns one call without a command spec, so args need not be a valid command.
func rawCalls(args ...string) []command.Call {
	var c command.Call
	for _, a := range args {
		c.Args = append(c.Args, []byte(a))
	}
	return []command.Call{c}
}

func waitPayload(seq uint64, args ...string) []byte {
	req := oplog.Request{Kind: oplog.Wait, ProposerID: proposer, Seq: seq, Calls: rawCalls(args...)}
	return req.Append(AppendString([]byte{0, 0}, "east"))
}

// A request that cannot be applied must never enter the log, where it would halt every replica.
func TestMalformedForwardedRequestsAreRejected(t *testing.T) {
	named := func(group string, body []byte) []byte { return append(AppendString(nil, group), body...) }
	request := func(args ...string) []byte {
		req := oplog.Request{Kind: oplog.Run, ProposerID: 1, Seq: 1, Acked: 1, Calls: rawCalls(args...)}
		return req.Append(nil)
	}
	good := request("SET", "k", "v")
	bubble(t, func(r *harness) {
		g := r.east
		w := r.dial()
		before := g.Status().Entries
		for _, tc := range []struct {
			name    string
			kind    frameKind
			payload []byte
			want    error
		}{
			{
				name: "empty",
				kind: frameWrite,
				want: ErrRejected,
			},
			{
				name:    "a name that is truncated",
				kind:    frameWrite,
				payload: []byte{9, 'e'},
				want:    ErrRejected,
			},
			{
				name:    "no such group",
				kind:    frameWrite,
				payload: named("north", good),
				want:    ErrNoReplica,
			},
			{
				name:    "no request",
				kind:    frameWrite,
				payload: named("east", nil),
				want:    ErrRejected,
			},
			{
				name:    "a request that is truncated",
				kind:    frameWrite,
				payload: named("east", good[:len(good)-1]),
				want:    ErrRejected,
			},
			{
				name:    "a request and more",
				kind:    frameWrite,
				payload: named("east", append(append([]byte{}, good...), 0)),
				want:    ErrRejected,
			},
			{
				name:    "two requests",
				kind:    frameRetry,
				payload: named("east", append(append([]byte{}, good...), good...)),
				want:    ErrRejected,
			},
			{
				name:    "an unknown kind",
				kind:    frameWrite,
				payload: named("east", append([]byte{9}, good[1:]...)),
				want:    ErrRejected,
			},
			{
				name:    "an unknown command",
				kind:    frameWrite,
				payload: named("east", request("NOSUCH")),
				want:    ErrRejected,
			},
			{
				name:    "no command",
				kind:    frameWrite,
				payload: named("east", request()),
				want:    ErrRejected,
			},
			{
				name:    "an unknown subcommand",
				kind:    frameRetry,
				payload: named("east", request("SCRIPT", "NOSUCH")),
				want:    ErrRejected,
			},
			{
				name:    "a container alone",
				kind:    frameWrite,
				payload: named("east", request("SCRIPT")),
				want:    ErrRejected,
			},
			{
				name:    "too few arguments",
				kind:    frameWrite,
				payload: named("east", request("SET", "k")),
				want:    ErrRejected,
			},
			{
				name:    "a command of the system group",
				kind:    frameWrite,
				payload: named("east", request("SYS.SET")),
				want:    ErrRejected,
			},
			{
				name:    "a read of a command that is unknown",
				kind:    frameRead,
				payload: named("east", oplog.AppendCalls(nil, rawCalls("NOSUCH"))),
				want:    ErrRejected,
			},
			{
				name:    "a read that is truncated",
				kind:    frameRead,
				payload: named("east", []byte{1, 0, 2, 3}),
				want:    ErrRejected,
			},
			{
				name:    "a heartbeat for an unknown group",
				kind:    frameHeartbeat,
				payload: named("north", AppendString(nil, "e")),
				want:    ErrNoReplica,
			},
			{
				name:    "a heartbeat without a replica",
				kind:    frameHeartbeat,
				payload: named("east", nil),
				want:    ErrRejected,
			},
			{
				name:    "a truncated heartbeat",
				kind:    frameHeartbeat,
				payload: []byte{4},
				want:    ErrRejected,
			},
			{
				name:    "a truncated call",
				kind:    frameCall,
				payload: []byte{4},
				want:    ErrRejected,
			},
			{
				name:    "a wait for a non-blocking command",
				kind:    frameWait,
				payload: waitPayload(1, "SET", "k", "v"),
				want:    ErrRejected,
			},
			{
				name:    "a wait for an unknown command",
				kind:    frameWait,
				payload: waitPayload(1, "NOSUCH"),
				want:    ErrRejected,
			},
			{
				name:    "a wait with too few arguments",
				kind:    frameWait,
				payload: waitPayload(1, "BLPOP", "k"),
				want:    ErrRejected,
			},
		} {
			if a := w.roundTrip(tc.kind, tc.payload); !errors.Is(a.Err, tc.want) {
				t.Errorf("%s: unexpected reply %+v", tc.name, a)
			}
		}
		for n, wait := 0, waitPayload(1, "BLPOP", "k", "0"); n < len(wait); n++ {
			if a := w.roundTrip(frameWait, wait[:n]); a.Err == nil {
				t.Errorf("a wait truncated to %d bytes was accepted", n)
			}
		}
		if more := g.Status().Entries - before; more != 0 {
			t.Errorf("invalid requests added %d log entries, want 0", more)
		}
		// A write sent in a read frame changes nothing.
		a := w.roundTrip(frameRead, named("east", oplog.AppendCalls(nil, rawCalls("SET", "k", "v"))))
		if len(a.Replies) != 1 || !a.Replies[0].IsError() {
			t.Errorf("SET in a read frame = %+v, want an error reply", a)
		}
		if a := w.roundTrip(frameWrite, named("east", good)); !errors.Is(a.Err, groupapi.ErrUnknownProposer) {
			t.Errorf("request from an unregistered proposer = %+v, want ErrUnknownProposer", a)
		}
		if r.east.Read(calls("DBSIZE"))[0].Int != 0 {
			t.Error("an invalid request created a key")
		}
	})
}

// After an unknown frame, the rest of the stream cannot be trusted.
func TestUnknownFrameClosesConnection(t *testing.T) {
	for name, bytes := range map[string][]byte{
		"kind":   appendFrame(nil, 99, 1, noPayload),
		"reply":  appendFrame(nil, frameReply, 1, noPayload),
		"length": {0xff, 0xff, 0xff, 0xff, 1, 0, 0, 0, 0, 0, 0, 0, 0},
	} {
		t.Run(name, func(t *testing.T) {
			bubble(t, func(r *harness) {
				w := r.dial()
				if _, err := w.Write(bytes); err != nil {
					t.Fatal(err)
				}
				ended := make(chan error, 1)
				go func() {
					_, err := w.in.ReadByte()
					ended <- err
				}()
				select {
				case err := <-ended:
					if err == nil {
						t.Error("server replied instead of closing the connection")
					}
				case <-time.After(time.Minute):
					t.Error("connection is still open after a minute")
					w.Close()
				}
			})
		})
	}
}

// The blocking calls of a hung peer are canceled. Those of a peer that is silent while it reads a large reply
// are not.
func TestBlockingCallsOfSilentPeerAreCanceled(t *testing.T) {
	bubble(t, func(r *harness) {
		r.write("SET", "large", strings.Repeat("x", 1<<20))
		w := r.dial()
		w.send(frameWait, 1000, waitPayload(1000, "BLPOP", "list", "0"))
		w.send(frameRead, 1001, oplog.AppendCalls(AppendString(nil, "east"), slices.Repeat(calls("GET", "large"), 16)))
		for range 16 {
			time.Sleep(time.Second)
			if _, err := io.CopyN(io.Discard, w.in, 1<<20); err != nil {
				t.Fatal(err)
			}
			if n := r.east.Waiters(); n != 1 {
				t.Fatalf("%d waiters while the peer reads a large reply, want 1", n)
			}
		}
		for range 5 { // a late ping is no silence
			w.send(framePing, 0, nil)
			time.Sleep(2 * pingInterval)
			if n := r.east.Waiters(); n != 1 {
				t.Errorf("%d waiters while the peer pings, want 1", n)
			}
		}
		time.Sleep(deadTimeout)
		if n := r.east.Waiters(); n != 0 {
			t.Errorf("%d waiters after the peer went silent, want 0", n)
		}
	})
}

// A frame's reported waiting time excludes its varying transit time, so sequence numbers order the calls.
func TestForwardedBlockingCallsQueueInOrderOfSending(t *testing.T) {
	var wc waitSources
	conn, now := &remoteWaits{}, time.Now()
	frames := uint64(0)
	begun := func(proposerID, seq uint64, since time.Duration) time.Duration {
		frames++
		at, ok := wc.admit(&oplog.Request{ProposerID: proposerID, Seq: seq}, conn, frames, now.Add(since))
		if !ok {
			t.Fatal("frame from the newest connection was rejected")
		}
		return at.Sub(now)
	}
	for _, c := range []struct {
		what            string
		proposerID, seq uint64
		since, want     time.Duration
	}{
		{what: "the first", proposerID: 1, seq: 1, since: 5, want: 5},
		{what: "seems older but has a higher sequence number", proposerID: 1, seq: 2, since: 3, want: 5},
		{what: "one of another node", proposerID: 2, seq: 1, since: 3, want: 3},
		{what: "one that is younger", proposerID: 1, seq: 4, since: 8, want: 8},
		{what: "an old call resent after a leader change", proposerID: 1, seq: 3, since: 4, want: 4},
		{what: "the same again", proposerID: 1, seq: 4, since: 6, want: 6},
		{what: "the one after them", proposerID: 1, seq: 5, since: 7, want: 8},
	} {
		if got := begun(c.proposerID, c.seq, c.since); got != c.want {
			t.Errorf("%s: wait start = %d, want %d", c.what, got, c.want)
		}
	}
	frames = 0
	if _, ok := wc.admit(&oplog.Request{ProposerID: 1, Seq: 6}, &remoteWaits{}, frames, now); ok {
		t.Error("frame from a replaced connection was accepted")
	}
}

func TestCanceledBlockingCallLeavesNoStateOnServer(t *testing.T) {
	bubble(t, func(r *harness) {
		req := oplog.Request{Kind: oplog.Wait, ProposerID: proposer, Seq: 1, Calls: calls("BLPOP", "list", "0")}
		peer, got := r.x.Peer("e"), make(chan Reply, 1)
		id := peer.Forward("east", &groupapi.Request{Encoded: req.Append(nil), Wait: &groupapi.Wait{Since: time.Now()}}, func(a Reply) { got <- a })
		time.Sleep(time.Minute)
		peer.Cancel(id)
		a := <-got
		synctest.Wait()
		if !errors.Is(a.Err, groupapi.ErrCancelled) || len(peer.pending) > 0 {
			t.Errorf("got %v and %d pending frames, want ErrCancelled and none", a.Err, len(peer.pending))
		}
		for c := range r.e.conns {
			if c.waits.any() {
				t.Error("server still tracks the wait")
			}
		}
	})
}
