package httpserver

import (
	"bufio"
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"io"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"phonond/scripts/harness/virtualtime"
)

// pipeListener is an in-memory listener. Like a listen backlog, it accepts clients in FIFO order.
type pipeListener struct {
	backlog chan net.Conn
	closed  context.Context
	close   context.CancelFunc
	open    atomic.Int64 // accepted connections that the server has not closed
	peak    atomic.Int64
}

type pipeConn struct {
	net.Conn
	peer   net.Addr
	closed func()
}

func (c *pipeConn) RemoteAddr() net.Addr { return c.peer }
func (c *pipeConn) Close() error         { c.closed(); return c.Conn.Close() }

func (l *pipeListener) Addr() net.Addr { return &net.TCPAddr{} }
func (l *pipeListener) Close() error   { l.close(); return nil }

func (l *pipeListener) Accept() (net.Conn, error) {
	select {
	case c := <-l.backlog:
		l.peak.Store(max(l.peak.Load(), l.open.Add(1)))
		return c, nil
	case <-l.closed.Done():
		return nil, net.ErrClosed
	}
}

// dial connects from the address 127.0.0.host. The connection is closed with the listener.
func (l *pipeListener) dial(host byte) net.Conn {
	client, server := net.Pipe()
	context.AfterFunc(l.closed, func() { client.Close() })
	l.backlog <- &pipeConn{server, &net.TCPAddr{IP: net.IPv4(127, 0, 0, host), Port: 1}, sync.OnceFunc(func() { l.open.Add(-1) })}
	return client
}

func selfSigned(t *testing.T) *tls.Config {
	public, key, err := ed25519.GenerateKey(nil)
	if err != nil {
		t.Fatal(err)
	}
	der, err := x509.CreateCertificate(rand.Reader, &x509.Certificate{}, &x509.Certificate{}, public, key)
	if err != nil {
		t.Fatal(err)
	}
	conf := &tls.Config{Certificates: []tls.Certificate{{Certificate: [][]byte{der}, PrivateKey: key}}}
	return &tls.Config{GetConfigForClient: func(*tls.ClientHelloInfo) (*tls.Config, error) { return conf, nil }}
}

// Many clients hold connections and reconnect as soon as they are evicted.
func TestConnectionFloodDoesNotStarveProbes(t *testing.T) {
	const clients = 3 * maxConns
	for name, test := range map[string]struct {
		sends       string
		tls, noRead bool
	}{
		"silent":           {},
		"idle":             {sends: "GET /livez HTTP/1.1\r\nHost: localhost\r\n\r\n"},
		"slow header":      {sends: "GET / HTTP/1.1\r\nHost: loc"},
		"slow body":        {sends: "POST / HTTP/1.1\r\nHost: localhost\r\nContent-Length: 9\r\n\r\n"},
		"slow probe body":  {sends: "GET /livez HTTP/1.1\r\nHost: localhost\r\nContent-Length: 9\r\n\r\n"},
		"slow reader":      {sends: "GET /livez HTTP/1.1\r\nHost: localhost\r\n\r\n", noRead: true},
		"long console":     {sends: "GET / HTTP/1.1\r\nHost: localhost\r\n\r\n"},
		"long probe":       {sends: "GET /servez?group=down HTTP/1.1\r\nHost: localhost\r\n\r\n"},
		"half a handshake": {sends: "\x16\x03\x01", tls: true},
	} {
		t.Run(name, func(t *testing.T) {
			virtualtime.Test(t, func(t *testing.T) {
				ln := &pipeListener{backlog: make(chan net.Conn, 2*clients)}
				ln.closed, ln.close = context.WithCancel(t.Context())
				var handlers atomic.Int64
				s := server(func(c *Config) {
					if test.tls {
						c.TLS = selfSigned(t)
					}
					c.Console = http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
						if handlers.Add(1) > maxConsoleRequests {
							t.Error("too many requests of the console are in progress")
						}
						defer handlers.Add(-1)
						io.Copy(io.Discard, r.Body)
						<-ln.closed.Done()
					})
					c.Probes.(*fakeProbes).serving = func(ctx context.Context, _ string) error { <-ctx.Done(); return ctx.Err() }
					c.Probes.(*fakeProbes).ready = func(context.Context, string) error { time.Sleep(4 * minConnAge); return nil }
				})
				go s.Serve(ln)
				defer s.Close()
				for range clients {
					go func() {
						for ; ln.closed.Err() == nil; time.Sleep(10 * time.Millisecond) {
							c := ln.dial(1)
							io.WriteString(c, test.sends)
							if test.noRead {
								c.Write([]byte("more than the server reads ahead")) // the write blocks until the server closes the connection
							} else {
								io.Copy(io.Discard, c)
							}
						}
					}()
				}
				defer time.Sleep(probeTimeout) // let the goroutines exit
				defer ln.Close()
				for _, probe := range []struct {
					host byte
					path string
				}{{1, "/livez"}, {1, "/metrics"}, {2, "/readyz"}} { // a slow probe is not evicted if it comes from another host than the flood
					time.Sleep(time.Second)
					c := ln.dial(probe.host)
					c.SetDeadline(time.Now().Add(2 * time.Second))
					if test.tls {
						c = tls.Client(c, &tls.Config{InsecureSkipVerify: true})
					}
					time.Sleep(minConnAge / 2) // simulate network delay
					io.WriteString(c, "GET "+probe.path+" HTTP/1.1\r\nHost: localhost\r\n\r\n")
					if reply, err := http.ReadResponse(bufio.NewReader(c), nil); err != nil || reply.StatusCode != http.StatusOK {
						t.Errorf("%s: %v, %v", probe.path, reply, err)
					}
				}
				if peak := ln.peak.Load(); peak > maxConns+1 { // one extra connection is accepted, and waits for another to be evicted
					t.Errorf("%d connections were open", peak)
				}
			})
		})
	}
}
