package raftshim

import (
	"bufio"
	"bytes"
	"io"
	"math/rand/v2"
	"reflect"
	"testing"
	"time"

	"github.com/hashicorp/go-msgpack/v2/codec"
	"github.com/hashicorp/raft"
)

// randomMessage returns a request or a response whose numbers and lengths lie at the boundaries of MessagePack's types.
func randomMessage(r *rand.Rand) any {
	number := func() uint64 { return 1<<r.IntN(65) - r.Uint64N(2) }
	data := func(maxBits int) []byte {
		if r.IntN(5) == 0 {
			return nil
		}
		return bytes.Repeat([]byte{byte(r.Int())}, 1<<r.IntN(maxBits+1)-r.IntN(2))
	}
	header := raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: data(8), Addr: data(8)}
	if r.IntN(3) == 0 {
		return &raft.AppendEntriesResponse{
			RPCHeader: header, Term: number(), LastLog: number(), Success: r.IntN(2) == 0, NoRetryBackoff: r.IntN(2) == 0,
		}
	}
	request := &raft.AppendEntriesRequest{
		RPCHeader: header, Term: number(),
		PrevLogEntry: number(), PrevLogTerm: number(), LeaderCommitIndex: number(),
	}
	//lint:ignore SA1019 the library still sends the field
	request.Leader = data(8)
	times := []time.Time{{}, time.Unix(0, r.Int64()), time.Unix(1, 0).In(time.FixedZone("", 5400))}
	for range 1<<r.IntN(5) - r.IntN(2) {
		request.Entries = append(request.Entries, &raft.Log{
			Index: number(), Term: number(), Type: raft.LogType(r.IntN(6)),
			Data: data(16), Extensions: data(2), AppendedAt: times[r.IntN(len(times))],
		})
	}
	return request
}

func encodedByLibrary(message any) (b []byte) {
	codec.NewEncoderBytes(&b, encoding).MustEncode(message)
	return b
}

// readerOf returns a connection on which only the first bytes of input have arrived.
func readerOf(input []byte, arrived int) *conn {
	stream := io.MultiReader(bytes.NewReader(input[:arrived]), bytes.NewReader(input[arrived:]))
	r := bufio.NewReaderSize(stream, bufferBytes)
	r.Peek(1)
	return &conn{r: r, dec: codec.NewDecoder(r, decoding)}
}

func emptyLike(message any) any { return reflect.New(reflect.TypeOf(message).Elem()).Interface() }

func TestMessagesAreEncodedAndDecodedAsByTheLibrary(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	for i := range 2000 {
		message := randomMessage(r)
		want := encodedByLibrary(message)
		var sent bytes.Buffer
		w := bufio.NewWriter(&sent)
		err := (&conn{w: w, enc: codec.NewEncoder(w, encoding)}).encode(message)
		w.Flush()
		if err != nil || !bytes.Equal(sent.Bytes(), want) {
			t.Fatalf("message %d: encoded %.300q, %v; want %.300q", i, sent.Bytes(), err, want)
		}

		input := append(want, "next"...)
		for _, arrived := range []int{len(input), r.IntN(len(input))} {
			c, got := readerOf(input, arrived), emptyLike(message)
			err := c.decode(got)
			rest, _ := io.ReadAll(c.r)
			if err != nil || string(rest) != "next" || !bytes.Equal(encodedByLibrary(got), want) {
				t.Fatalf("message %d, %d bytes arrived: decoded %+v, %v, and left %.20q", i, arrived, got, err, rest)
			}
		}
	}
}

var usualMessages = []any{
	&raft.AppendEntriesRequest{Term: 2, Entries: []*raft.Log{{Index: 300, Data: []byte("x"), AppendedAt: time.Unix(9, 9)}}},
	&raft.AppendEntriesResponse{Term: 2, LastLog: 300, Success: true},
}

func TestUsualMessagesNeedNoReflection(t *testing.T) {
	for _, message := range usualMessages {
		b := encodedByLibrary(message)
		c := readerOf(b, len(b))
		c.w = bufio.NewWriter(io.Discard)
		c.dec = nil // a use of the library panics
		if err := c.encode(message); err != nil {
			t.Error(err)
		}
		if err := c.decode(emptyLike(message)); err != nil {
			t.Error(err)
		}
	}
}

func TestAlteredMessagesAreDecodedAsByTheLibrary(t *testing.T) {
	for _, message := range usualMessages {
		for at := range encodedByLibrary(message) {
			for _, b := range []byte{0, 'A', fixMap + 1, fixArray + 2, fixString + 2, typeNil, typeTrue, typeUint16, 0xff} {
				input := encodedByLibrary(message)
				input[at] = b
				got, want := emptyLike(message), emptyLike(message)
				err := readerOf(input, len(input)).decode(got)
				wantErr := readerOf(input, len(input)).dec.Decode(want)
				if (err == nil) != (wantErr == nil) || !reflect.DeepEqual(got, want) {
					t.Fatalf("%q: got %+v, %v; want %+v, %v", input, got, err, want, wantErr)
				}
			}
		}
	}
}
