package lua

import (
	"bufio"
	"context"
	"crypto/sha1"
	"encoding/hex"
	"strings"
	"testing"

	"phonond/redisproto/resp"
	"phonond/redisproto/respcodec"
	"phonond/scripts/harness/proctest"
	"phonond/scripts/harness/respclient"
)

// realRedis is a connection to a real server. It also serves as a host.
type realRedis struct {
	t testing.TB
	*proctest.Conn
}

// redisAndHost starts a real server and connects to it twice. One connection runs scripts on the
// server. The other executes the commands of scripts that run here. Both use the given version of
// the protocol.
func redisAndHost(t testing.TB, proto string) (server, host realRedis) {
	t.Helper()
	addr := proctest.RunRedis(t)
	return connect(t, addr, "2"), connect(t, addr, proto)
}

// connect connects to a server started by [proctest.RunRedis], using RESP version proto.
func connect(t testing.TB, addr, proto string) realRedis {
	t.Helper()
	c, err := proctest.Dial(addr)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	r := realRedis{t, c}
	r.do("HELLO", proto)
	return r
}

func (r realRedis) do(args ...string) resp.Value {
	v, err := r.Do(args...)
	if err != nil {
		r.t.Fatalf("%q: %v", args, err)
	}
	return v
}

func (r realRedis) Call(args [][]byte) resp.Value {
	words := make([]string, len(args))
	for i, a := range args {
		words[i] = string(a)
	}
	return r.do(words...)
}

func (r realRedis) Allowed([][]byte) (allowed, known bool) { return true, true }
func (r realRedis) Log(int, string)                        {}

func shaOf(text string) string {
	sum := sha1.Sum([]byte(text))
	return hex.EncodeToString(sum[:])
}

// runScript runs a script with two keys and three arguments.
func runScript(e *Engine, host Host, script string) resp.Value {
	reply, _ := e.Run(context.Background(), host, shaOf(script), script,
		[][]byte{[]byte("k1"), []byte("k2")}, [][]byte{[]byte("10"), []byte("b"), []byte("\x00\xff")})
	return reply
}

// compare runs scripts here and on a real server, and compares the results.
func compare(t *testing.T, e *Engine, server realRedis, host Host, scripts []string) {
	t.Helper()
	for _, s := range scripts {
		s = strings.TrimSpace(s)
		if s == "" {
			continue
		}
		want := string(respcodec.AppendReply(nil, server.do("EVAL", s, "2", "k1", "k2", "10", "b", "\x00\xff"), 3))
		reply := runScript(e, host, s)
		got, err := respclient.Read(bufio.NewReader(strings.NewReader(string(respcodec.AppendReply(nil, reply, 2)))))
		if err != nil {
			t.Fatal(err)
		}
		if g := string(respcodec.AppendReply(nil, got, 3)); g != want {
			t.Errorf("%s\n  here:  %q\n  Redis: %q", s, g, want)
		}
	}
}
