package redisproto

import (
	"bufio"
	"context"
	"crypto/tls"
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

var errDown = resp.Outage("CLUSTERDOWN no quorum")

const downReply = "-CLUSTERDOWN no quorum\r\n"

// outageBackend has no quorum for the key "down". For "forged", it returns the same text as an ordinary error. A wait
// for "stalls" is stalled, and served once it is canceled. COUNT is its only command that Redis lacks.
type outageBackend struct{ *memBackend }

func hasArg(name string) func(command.Call) bool {
	return func(c command.Call) bool { return len(c.Args) > 1 && string(c.Args[1]) == name }
}

func (b outageBackend) Specs() []*command.Spec {
	specs := b.memBackend.Specs()
	for _, spec := range specs {
		if spec.Name != "count" {
			spec.Since = "1.0.0"
		}
	}
	return specs
}

func (b outageBackend) Do(ctx context.Context, calls []command.Call) []resp.Value {
	replies := b.memBackend.Do(ctx, calls)
	for i, call := range calls {
		if hasArg("down")(call) {
			replies[i] = errDown
		} else if hasArg("forged")(call) {
			replies[i] = resp.Err(errDown.Str)
		}
	}
	return replies
}

func (b outageBackend) Watch(context.Context, int, [][]byte) ([]command.KeyVersion, resp.Value) {
	return nil, errDown
}

func (b outageBackend) Exec(ctx context.Context, watched []command.KeyVersion, calls []command.Call) resp.Value {
	if slices.ContainsFunc(calls, hasArg("down")) {
		return errDown
	}
	return b.memBackend.Exec(ctx, watched, calls)
}

func (b outageBackend) Wait(ctx context.Context, call command.Call, stalled func(resp.Value)) (resp.Value, bool) {
	if hasArg("down")(call) {
		return errDown, true
	}
	stalled(errDown)
	stalled(errDown)
	<-ctx.Done()
	return resp.Strs("stalls", "job"), true
}

func closingConfig() Config {
	cfg := DefaultConfig()
	cfg.CloseOnOutage = true
	cfg.Commands = []Command{newCommand("local", 1, clientOnly, func(*Client, [][]byte) resp.Value { return errDown }, "1.0.0", "O(1)", "",
		"Fails.")}
	return cfg
}

func TestOutageClosesConnectionAfterEarlierReplies(t *testing.T) {
	long := strings.Repeat("x", 2*longReply)
	later := cmd("MULTI") + cmd("SET", "later", "1") + cmd("EXEC")
	cases := []struct{ name, send, want string }{
		{"command", cmd("GET", "down"), ""},
		{"pipeline", cmd("SET", "k", "1") + cmd("PING") + cmd("GET", "down") + cmd("PING") + cmd("GET", "k"), "+OK\r\n+PONG\r\n"},
		{"long reply", cmd("FILL", "32768") + cmd("GET", "down"), "$32768\r\n" + long + "\r\n"},
		{"before a transaction", cmd("GET", "down") + later, ""},
		{"before a subscription", cmd("GET", "down") + cmd("SUBSCRIBE", "c"), ""},
		{"before a blocking call", cmd("GET", "down") + cmd("BLPOP", "list", "0"), ""},
		{"watch", cmd("WATCH", "down") + later, ""},
		{"transaction", cmd("MULTI") + cmd("SET", "down", "1") + cmd("EXEC") + later, "+OK\r\n+QUEUED\r\n"},
		{"blocking call", cmd("PING") + cmd("BLPOP", "down", "0") + later, "+PONG\r\n"},
		{"stalled blocking call", cmd("PING") + cmd("BLPOP", "stalls", "0") + later, "+PONG\r\n"},
		{"local command", cmd("LOCAL") + later, ""},
	}
	b := outageBackend{newMemBackend()}
	srv, addr := start(t, closingConfig(), b)
	serverTLS, clientTLS := certificate(t)
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	go srv.ServeTLS(ln, serverTLS)
	clientTLS.ServerName = "127.0.0.1"

	var checks []func()
	for _, c := range cases {
		plain, adopted, secure := dial(t, addr), dial(t, addr), dial(t, ln.Addr().String())
		for range 2 * adoptAfter { // on Linux, this moves the client into the event loop
			adopted.exchange(cmd("PING"), "+PONG\r\n")
		}
		secure.Conn = tls.Client(secure.Conn, clientTLS)
		secure.Reader = bufio.NewReader(secure.Conn)
		for kind, p := range map[string]peer{"goroutine": plain, "event loop": adopted, "TLS": secure} {
			p.send(c.send)
			checks = append(checks, func() {
				t.Run(c.name+", "+kind, func(t *testing.T) {
					p.t = t
					p.want(c.want)
					p.wantEnd()
				})
			})
		}
	}
	for _, check := range checks {
		check()
	}
	if got := srv.Stats().Outages.Load(); got != int64(len(checks)) {
		t.Errorf("counted %d closed connections, want %d", got, len(checks))
	}
	p := dial(t, addr)
	p.exchange(cmd("GET", "later"), "$-1\r\n")
	eventually(t, "the stalled calls to return their elements", func() bool {
		b.mu.Lock()
		defer b.mu.Unlock()
		return b.undone == 3
	})
}

func TestOutageDoesNotCloseNewConnectionsAtOnce(t *testing.T) {
	_, addr := start(t, closingConfig(), outageBackend{newMemBackend()})
	began := time.Now()
	p := dial(t, addr)
	p.send(cmd("GET", "down"))
	p.wantEnd()
	if took := time.Since(began); took < minLifetime {
		t.Errorf("the connection was closed after %v", took)
	}
}

func TestProgramsForPhonondKeepOutageReplies(t *testing.T) {
	_, addr := start(t, closingConfig(), outageBackend{newMemBackend()})
	for name, c := range map[string]struct {
		first string
		keeps bool
	}{
		"the Go client":               {cmd("PING") + cmd("HELLO", "2"), true},
		"the Go client, named":        {cmd("PING") + cmd("HELLO", "3") + cmd("CLIENT", "SETINFO", "LIB-NAME", "go-redis(,go1.26)"), true},
		"redis-py with health checks": {cmd("PING") + cmd("HELLO", "3") + cmd("CLIENT", "SETINFO", "LIB-NAME", "redis-py"), false},
		"redis-py that calls phonond": {cmd("PING") + cmd("HELLO", "3") + cmd("CLIENT", "SETINFO", "LIB-NAME", "redis-py") + cmd("COUNT"), true},
		"the Python client":           {cmd("CLIENT", "SETINFO", "LIB-NAME", "phonond-python"), true},
		"a command of phonond":        {cmd("COUNT") + cmd("PING"), true},
		"go-redis":                    {cmd("HELLO", "2") + cmd("CLIENT", "SETINFO", "LIB-NAME", "go-redis") + cmd("PING"), false},
		"HELLO after some work":       {cmd("GET", "k") + cmd("PING") + cmd("HELLO", "2"), false},
		"an unknown command":          {cmd("JSON.GET", "k"), false},
	} {
		p := dial(t, addr)
		p.send(c.first + cmd("GET", "down"))
		var line string
		var err error
		for err == nil && line != downReply {
			line, err = p.ReadString('\n')
		}
		if (err == nil) != c.keeps {
			t.Errorf("%s: got %q, %v; want the error reply: %v", name, line, err, c.keeps)
		}
	}
}

func TestOtherErrorsDoNotCloseConnection(t *testing.T) {
	_, addr := start(t, closingConfig(), outageBackend{newMemBackend()})
	p := dial(t, addr)
	p.exchange(cmd("GET", "forged"), downReply)
	p.exchange(cmd("MULTI")+cmd("SET", "k", "1")+cmd("LOCAL")+cmd("EXEC"), "+OK\r\n+QUEUED\r\n+QUEUED\r\n*2\r\n+OK\r\n"+downReply)
	p.exchange(cmd("PING"), "+PONG\r\n")
}

func TestOutageRepliesAreSentByDefault(t *testing.T) {
	_, addr := start(t, DefaultConfig(), outageBackend{newMemBackend()})
	p := dial(t, addr)
	p.exchange(cmd("GET", "down")+cmd("BLPOP", "stalls", "0.01"), downReply+cmd("stalls", "job"))
}
