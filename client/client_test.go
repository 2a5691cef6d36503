package client

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"io"
	"math"
	"math/big"
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"phonond/client/clienttest"
	"phonond/scripts/harness/proctest"
)

// namedNode starts a node that replies to the command WHO with the given name, and returns its address.
func namedNode(t *testing.T, name string, options ...clienttest.Option) string {
	t.Helper()
	return clienttest.Start(t, map[string]any{"WHO": name}, options...).Addr
}

// unusedAddr returns an address where nothing listens.
func unusedAddr(t *testing.T) string {
	t.Helper()
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	return ln.Addr().String()
}

// staticServer starts a server that writes text to each connection and then stays silent. It returns the
// address.
func staticServer(t *testing.T, text string) string {
	t.Helper()
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	done := make(chan struct{})
	go func() {
		defer close(done)
		var conns []net.Conn
		for {
			conn, err := ln.Accept()
			if err != nil {
				break
			}
			conns = append(conns, conn)
			io.WriteString(conn, text)
		}
		for _, conn := range conns {
			conn.Close()
		}
	}()
	t.Cleanup(func() { ln.Close(); <-done })
	return ln.Addr().String()
}

// testTimeout is long enough for any operation that should succeed, even on a busy machine.
const testTimeout = time.Minute

// timeLimit starts a clock, and returns a function that fails the test if more than limit has passed. The limit is for
// an idle machine: see [proctest.Slowdown.Stretch].
func timeLimit(t *testing.T, limit time.Duration) (check func()) {
	pace, began := proctest.NewSlowdown(), time.Now()
	return func() {
		t.Helper()
		if took, limit := time.Since(began), pace.Stretch(limit); took > limit {
			t.Errorf("took %v, want at most %v", took, limit)
		}
	}
}

// open returns a client that is closed when the test ends.
func open(t *testing.T, cfg Config) *Client {
	t.Helper()
	if cfg.DialTimeout == 0 {
		cfg.DialTimeout = testTimeout
	}
	c, err := New(cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	return c
}

// A client prefers its own region to Addrs and to other regions.
func TestClientPrefersOwnRegion(t *testing.T) {
	regions := map[string][]string{
		"a": {namedNode(t, "a"), namedNode(t, "a")},
		"b": {namedNode(t, "b"), namedNode(t, "b")},
		"c": {namedNode(t, "c")},
	}
	for region := range regions {
		c := open(t, Config{Regions: regions, Region: region, Addrs: []string{namedNode(t, "stray")}})
		if got, err := c.Do(t.Context(), "WHO"); err != nil || got != region {
			t.Errorf("client in region %s connected to %v, %v; want its own region", region, got, err)
		}
	}
}

// A client fails over to another region if its own node does not answer the initial PING correctly.
func TestDialSkipsUnhealthyNodes(t *testing.T) {
	for name, bad := range map[string]string{
		"not there":        unusedAddr(t),
		"silent":           staticServer(t, ""),
		"protected":        staticServer(t, "-DENIED phonond is running in protected mode\r\n"),
		"full":             staticServer(t, "-ERR max number of clients reached\r\n"),
		"starting":         staticServer(t, "-LOADING the node is starting\r\n"),
		"not Redis":        staticServer(t, "HTTP/1.1 400 Bad Request\r\n\r\n"),
		"endless":          staticServer(t, strings.Repeat("x", 2*maxProbe)),
		"wrong from start": staticServer(t, "\r\n"),
	} {
		c := open(t, Config{
			Regions:     map[string][]string{"a": {bad}, "b": {namedNode(t, "b")}},
			Region:      "a",
			DialTimeout: 200 * time.Millisecond,
		})
		ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
		defer cancel()
		// Retry: on a busy machine, even the healthy node may take longer than DialTimeout.
		if got, err := retry(ctx, func() (any, error) { return c.Do(ctx, "WHO") }); err != nil || got != "b" {
			t.Errorf("with an unusable local node (%s): got %v, %v; want failover to b", name, got, err)
		}
	}
}

func TestDialErrorListsEveryNodeTried(t *testing.T) {
	here, there := unusedAddr(t), staticServer(t, "-LOADING the node is starting\r\n")
	c := open(t, Config{Regions: map[string][]string{"a": {here}, "b": {there}}, Region: "a"})
	_, err := c.Do(t.Context(), "WHO")
	var dial *DialError
	if !errors.As(err, &dial) || !errors.Is(err, ErrNotApplied) || errors.Is(err, ErrUnknownOutcome) {
		t.Fatalf("Do without a reachable node = %v, want a DialError and ErrNotApplied", err)
	}
	if len(dial.Attempts) != 2 || dial.Attempts[0].Addr != here || dial.Attempts[1].Addr != there {
		t.Errorf("dial attempts = %v, want the local node and then the remote one", dial.Attempts)
	}
	s := err.Error()
	if !strings.Contains(s, here+": dial tcp") || !strings.Contains(s, there+": LOADING the node is starting") {
		t.Errorf("error %q does not give each node's reason", s)
	}
}

func TestRecentlyFailedNodeIsDialedLast(t *testing.T) {
	d, err := newDialer(Config{Regions: map[string][]string{"a": {"a:1"}, "b": {"b:1"}}, Region: "a"})
	if err != nil {
		t.Fatal(err)
	}
	now := time.Now()
	order := func(after time.Duration) string { return strings.Join(d.order(now.Add(after)), " ") }
	if got := order(0); got != "a:1 b:1" {
		t.Errorf("initial dial order = %s, want a:1 first", got)
	}
	d.failed["a:1"] = now
	if got := order(failureBackoff - 1); got != "b:1 a:1" {
		t.Errorf("dial order after a:1 failed = %s, want b:1 first", got)
	}
	if got := order(failureBackoff); got != "a:1 b:1" {
		t.Errorf("dial order after the backoff = %s, want a:1 first", got)
	}
	d.failed["b:1"] = now
	if got := order(0); got != "a:1 b:1" {
		t.Errorf("dial order after all failed = %s, want a:1 first", got)
	}
	d.note("a:1", nil)
	if got := order(0); got != "a:1 b:1" || len(d.failed) != 1 {
		t.Errorf("dial order after a:1 recovered = %s, failed = %v; want a:1 first", got, d.failed)
	}
}

func TestDialOrderIsShuffledPerClient(t *testing.T) {
	first := map[string]bool{}
	for range 200 { // all 200 clients start with the same node only with probability 2^-199
		d, err := newDialer(Config{Regions: map[string][]string{"a": {"a:1", "a:2"}}, Region: "a"})
		if err != nil {
			t.Fatal(err)
		}
		first[d.addrs[0]] = true
	}
	if len(first) != 2 {
		t.Errorf("all clients dial the same node first: %v", first)
	}
}

func TestAddrsAreDialedInOrder(t *testing.T) {
	addrs := manyAddrs(20)
	d, err := newDialer(Config{Addrs: addrs, Regions: map[string][]string{"a": {"a:1"}, "b": {"b:1"}}, Region: "a"})
	if want := slices.Concat([]string{"a:1"}, addrs, []string{"b:1"}); err != nil || !slices.Equal(d.addrs, want) {
		t.Errorf("dial order = %v, %v; want %v", d.addrs, err, want)
	}
}

func TestNewRejectsInvalidConfig(t *testing.T) {
	for says, cfg := range map[string]Config{
		"no addresses in":             {},
		`region "b" is not in`:        {Regions: map[string][]string{"a": {"h:1"}}, Region: "b"},
		`"h" is not host:port`:        {Addrs: []string{"h"}},
		"513 addresses, at most 512 ": {Addrs: manyAddrs(513)},
	} {
		if _, err := New(cfg); !errors.Is(err, ErrConfig) || !strings.Contains(err.Error(), says) {
			t.Errorf("%+v: got %v, want it to say %q", cfg, err, says)
		}
	}
}

func manyAddrs(n int) (addrs []string) {
	for i := range n {
		addrs = append(addrs, net.JoinHostPort("h", big.NewInt(int64(i+1)).String()))
	}
	return addrs
}

// Errors wrap ErrNotApplied or ErrUnknownOutcome. A command's own error, such as WRONGTYPE, wraps neither.
func TestDoClassifiesErrorsByOutcome(t *testing.T) {
	node := clienttest.Start(t, map[string]any{
		"NIL":  nil,
		"GET":  "v",
		"DOWN": clienttest.Error("CLUSTERDOWN no leader for region a"),
		"BUSY": clienttest.Error("TRYAGAIN the queue is full"),
		"LOAD": clienttest.Error("LOADING the node is starting"),
		"OLD":  clienttest.Error("READONLY region fenced"),
		"FULL": clienttest.Error("MISCONF the disks of group a are full"),
		"LOST": clienttest.Error("TIMEOUT outcome unknown, request 1-1"),
		"TYPE": clienttest.Error("WRONGTYPE Operation against a key"),
	}, clienttest.Drop("CUT", 1))
	c := open(t, Config{Addrs: []string{node.Addr}})
	for command, want := range map[string]error{
		"GET": nil, "NIL": redis.Nil, "DOWN": ErrNotApplied, "BUSY": ErrNotApplied, "LOAD": ErrNotApplied,
		"OLD": ErrNotApplied, "FULL": ErrNotApplied, "LOST": ErrUnknownOutcome, "CUT": ErrUnknownOutcome, "TYPE": nil,
	} {
		_, err := c.Do(t.Context(), command)
		var reply redis.Error
		switch {
		case command == "TYPE":
			if !errors.As(err, &reply) || errors.Is(err, ErrNotApplied) || errors.Is(err, ErrUnknownOutcome) {
				t.Errorf("%s = %v, want a plain error reply", command, err)
			}
		case !errors.Is(err, want) || errors.Is(err, ErrNotApplied) && errors.Is(err, ErrUnknownOutcome):
			t.Errorf("%s: got %v, want %v", command, err, want)
		}
	}
	// The client does not repeat a command whose connection broke.
	if n := strings.Count(strings.Join(node.Received(), " "), "CUT"); n != 1 {
		t.Errorf("command was sent %d times after its connection broke, want 1", n)
	}
	c.Close()
	if _, err := c.Do(t.Context(), "GET"); !errors.Is(err, ErrNotApplied) {
		t.Errorf("Do after Close = %v, want ErrNotApplied", err)
	}
}

func TestTimeOutIsAnUnknownOutcome(t *testing.T) {
	stalled := staticServer(t, "+PONG\r\n") // the server answers only the initial PING
	c := open(t, Config{Addrs: []string{stalled}})
	err := ErrNotApplied
	// Double the timeout until it is long enough to connect.
	for limit := 50 * time.Millisecond; errors.Is(err, ErrNotApplied) && limit < testTimeout; limit *= 2 {
		ctx, cancel := context.WithTimeout(t.Context(), limit)
		_, err = c.Do(ctx, "INCR", "k")
		cancel()
	}
	if !errors.Is(err, ErrUnknownOutcome) || !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("Do after a timeout = %v, want ErrUnknownOutcome and DeadlineExceeded", err)
	}
}

// A call returns as soon as its context is cancelled, even without a deadline.
func TestCallsEndWithTheirContext(t *testing.T) {
	silent := staticServer(t, "+PONG\r\n") // it answers only the initial PING
	c := open(t, Config{Addrs: []string{silent}, Timeout: 2 * testTimeout})
	ctx, cancel := context.WithCancel(t.Context())
	time.AfterFunc(20*time.Millisecond, cancel)
	defer timeLimit(t, 2*time.Second)()
	if _, err := c.OpenProcess(ctx, ProcessOptions{}); !errors.Is(err, context.Canceled) {
		t.Errorf("got %v, want %v", err, context.Canceled)
	}
}

func TestOpenProcessFailsIfTTLIsTooShortOrNoNodeIsReachable(t *testing.T) {
	c := open(t, Config{Addrs: []string{unusedAddr(t)}, Timeout: 100 * time.Millisecond})
	if _, err := c.OpenProcess(t.Context(), ProcessOptions{TTL: time.Millisecond}); !errors.Is(err, ErrConfig) {
		t.Errorf("OpenProcess with a 1 ms TTL = %v, want ErrConfig", err)
	}
	if _, err := c.OpenProcess(t.Context(), ProcessOptions{}); !errors.Is(err, ErrNotApplied) {
		t.Errorf("OpenProcess without a reachable node = %v, want ErrNotApplied", err)
	}
}

// A nonzero duration never becomes 0 ms.
func TestMillisecondsRoundsAwayFromZero(t *testing.T) {
	for d, want := range map[time.Duration]int64{
		0:                    0,
		1:                    1,
		time.Millisecond:     1,
		time.Millisecond + 1: 2,
		time.Second:          1000,
		-1:                   -1,
		-time.Second:         -1000,
		math.MaxInt64:        math.MaxInt64/1_000_000 + 1,
	} {
		if got := milliseconds(d); got != want {
			t.Errorf("%v is %d ms, want %d", d, got, want)
		}
	}
}

func TestClientAuthenticatesInRESP2AndRESP3(t *testing.T) {
	for name, options := range map[string][]clienttest.Option{
		"RESP3": {clienttest.Password("secret")},
		"RESP2": {clienttest.Password("secret"), clienttest.RESP2()},
	} {
		addr := namedNode(t, "a", options...)
		good := open(t, Config{Addrs: []string{addr}, Password: "secret", DB: 1})
		if got, err := good.Do(t.Context(), "WHO"); err != nil || got != "a" {
			t.Errorf("%s: authenticated command = %v, %v; want a", name, got, err)
		}
		bad := open(t, Config{Addrs: []string{addr}, Password: "guess"})
		if _, err := bad.Do(t.Context(), "WHO"); err == nil || !strings.Contains(err.Error(), "WRONGPASS") {
			t.Errorf("%s: command with a wrong password = %v, want WRONGPASS", name, err)
		}
		none := open(t, Config{Addrs: []string{addr}})
		if _, err := none.Do(t.Context(), "WHO"); err == nil {
			t.Errorf("%s: command without a password succeeded", name)
		}
	}
}

func TestClientVerifiesServerCertificate(t *testing.T) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	tmpl := &x509.Certificate{
		SerialNumber:          big.NewInt(1),
		NotBefore:             time.Now().Add(-time.Hour),
		NotAfter:              time.Now().Add(time.Hour),
		IPAddresses:           []net.IP{net.IPv4(127, 0, 0, 1)},
		IsCA:                  true,
		BasicConstraintsValid: true,
	}
	der, err := x509.CreateCertificate(rand.Reader, tmpl, tmpl, &key.PublicKey, key)
	if err != nil {
		t.Fatal(err)
	}
	cert, err := x509.ParseCertificate(der)
	if err != nil {
		t.Fatal(err)
	}
	pair := tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key}
	ln, err := tls.Listen("tcp", "127.0.0.1:0", &tls.Config{Certificates: []tls.Certificate{pair}})
	if err != nil {
		t.Fatal(err)
	}
	node := clienttest.Serve(t, ln, map[string]any{"WHO": "a"})
	roots := x509.NewCertPool()
	roots.AddCert(cert)
	trusting := open(t, Config{Addrs: []string{node.Addr}, TLS: &tls.Config{RootCAs: roots}})
	if got, err := trusting.Do(t.Context(), "WHO"); err != nil || got != "a" {
		t.Errorf("command over TLS = %v, %v; want a", got, err)
	}
	strange := open(t, Config{Addrs: []string{node.Addr}, TLS: &tls.Config{RootCAs: x509.NewCertPool()}})
	if _, err := strange.Do(t.Context(), "WHO"); !errors.As(err, new(*tls.CertificateVerificationError)) {
		t.Errorf("dial with an untrusted certificate = %v, want a verification error", err)
	}
}
