package redisproto

import (
	"context"
	"io"
	"net"
	"strings"
	"testing"

	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// okBackend is a fake backend that replies OK to every call.
type okBackend struct {
	*memBackend
	replies []resp.Value
}

func (f *okBackend) Do(_ context.Context, calls []command.Call) []resp.Value {
	if len(calls) > len(f.replies) {
		f.replies = make([]resp.Value, len(calls))
		for i := range f.replies {
			f.replies[i] = resp.OK
		}
	}
	return f.replies[:len(calls)]
}

var benchCommand = cmd("SET", "some:key:0001", "a value of 24 characters")

// BenchmarkPipeline sends pipelines of 32 writes over loopback TCP. An operation is one
// command, not one pipeline.
func BenchmarkPipeline(b *testing.B) { benchmark(b, 32) }

// BenchmarkSingle sends one command at a time.
func BenchmarkSingle(b *testing.B) { benchmark(b, 1) }

func benchmark(b *testing.B, depth int) {
	_, addr := start(b, DefaultConfig(), &okBackend{memBackend: newMemBackend()})
	conn, err := net.Dial("tcp", addr)
	if err != nil {
		b.Fatal(err)
	}
	defer conn.Close()
	request := []byte(strings.Repeat(benchCommand, depth))
	reply := make([]byte, depth*len("+OK\r\n"))
	b.ReportAllocs()
	b.ResetTimer()
	for sent := 0; sent < b.N; sent += depth {
		if _, err := conn.Write(request); err != nil {
			b.Fatal(err)
		}
		if _, err := io.ReadFull(conn, reply); err != nil {
			b.Fatal(err)
		}
	}
	b.ReportMetric(float64(b.N)/b.Elapsed().Seconds(), "cmd/s")
}
