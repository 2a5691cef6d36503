package rpc

import (
	"bufio"
	"bytes"
	"net"
	"strings"
	"sync"
	"testing"
	"testing/synctest"

	"phonond/cluster/internal/group/groupapi"
	"phonond/fsm/oplog"
	"phonond/redisproto/resp"
)

func readOf(group string, args ...string) []byte {
	return oplog.AppendCalls(AppendString(nil, group), calls(args...))
}

// TestSmallReplyOvertakesChunkedReply sends a small read after the first chunk of a large reply has arrived.
func TestSmallReplyOvertakesChunkedReply(t *testing.T) {
	bubble(t, func(r *harness) {
		r.write("SET", "text", strings.Repeat("0123456789", 500_000))
		w := r.dial()
		defer w.Close()
		w.send(frameRead, 1, readOf("east", "GET", "text"))
		f, begun, overtaken := w.receive(), partialReplies{}, false
		w.send(frameRead, 2, readOf("east", "STRLEN", "text"))
		synctest.Wait() // the small reply is queued while the large one is stalled
		for ; f.id != 1 || f.kind != frameReply; f = w.receive() {
			switch {
			case f.kind == frameChunk:
				if err := begun.read(bytes.NewReader(f.payload), f.id, int64(len(f.payload)), admitAll); err != nil {
					t.Fatal(err)
				}
			case f.id == 2:
				overtaken = true
			}
		}
		payload, _ := begun.complete(f)
		if a := decodeReply(payload, nil); len(a.Replies) != 1 || len(a.Replies[0].Str) != 5_000_000 {
			t.Errorf("large reply is incomplete: %v", a.Err)
		}
		if !overtaken {
			t.Error("the small reply arrived after the large one")
		}
	})
}

// A reply made of many small values must also be split into chunks of bounded size.
func TestReplyWithManySmallValuesIsSentInChunks(t *testing.T) {
	a, chunks := Reply{}, 0
	for range 1500 {
		a.Replies = append(a.Replies, resp.Str(strings.Repeat("x", 60_000)))
	}
	for p := range a.chunks {
		chunks++
		if len(p) > 2*chunkSize {
			t.Errorf("chunk has %d bytes, want at most 2*chunkSize", len(p))
		}
	}
	if chunks < 500 {
		t.Errorf("got %d chunks, want at least 500", chunks)
	}
}

// TestSmallRepliesDoNotStarveChunkedReply keeps eight small replies queued at all times.
func TestSmallRepliesDoNotStarveChunkedReply(t *testing.T) {
	here, there := net.Pipe()
	s := &serverConn{Conn: there, peers: New(Config{})}
	s.cond = sync.NewCond(&s.mu)
	var writing sync.WaitGroup
	writing.Go(s.write)
	defer writing.Wait()
	defer s.fail(errFrame)
	defer here.Close()
	read := func(id uint64) frame { return frame{kind: frameRead, id: id} }
	short := Reply{Result: groupapi.Result{Replies: []resp.Value{resp.Str(strings.Repeat("x", 60_000))}}}
	for id := range uint64(8) {
		s.reply(read(id), short)
	}
	s.reply(read(100), Reply{Result: groupapi.Result{Replies: []resp.Value{resp.Str(strings.Repeat("x", 500_000))}}})
	r := bufio.NewReader(here)
	for shorts := 0; ; {
		f, err := readFrame(r)
		if err != nil {
			t.Fatal(err)
		}
		if f.id == 100 {
			if f.kind == frameReply {
				return
			}
			continue
		}
		shorts++
		if shorts > 1000 {
			t.Fatal("large reply is still incomplete after 1000 small ones")
		}
		s.reply(read(f.id), short)
	}
}

func TestChunksWithInvalidSizeAreRejected(t *testing.T) {
	for name, chunks := range map[string][]string{
		"no size":     {"abc"},
		"too much":    {"\x00\x00\x00\x00\x00\x00\x00\x08", "12345678", "9"},
		"a huge size": {"\xff\xff\xff\xff\xff\xff\xff\xff"},
	} {
		begun := partialReplies{}
		var err error
		for _, p := range chunks {
			err = begun.read(strings.NewReader(p), 1, int64(len(p)), admitAll)
		}
		if err != errFrame {
			t.Errorf("%s: error = %v, want errFrame", name, err)
		}
	}
}

func admitAll(uint64, int64) bool { return true }
