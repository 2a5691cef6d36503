package client

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"phonond/client/endpoint"
)

// failureBackoff is how long a failed node is tried last, so that an unreachable region costs one timeout
// rather than one per connection.
const failureBackoff = 5 * time.Second

// maxProbe is the longest reply to the first PING of a connection, in bytes.
const maxProbe = 1024

// Attempt is a failed attempt to connect to a node.
type Attempt struct {
	Addr string
	Err  error
}

// DialError is returned when no node could be reached. It lists the nodes in the order in which they were tried.
type DialError struct {
	Attempts []Attempt
}

// Error lists the nodes with their errors.
func (e *DialError) Error() string {
	var b strings.Builder
	b.WriteString("no node answered")
	sep := ": "
	for _, a := range e.Attempts {
		fmt.Fprintf(&b, "%s%s: %v", sep, a.Addr, a.Err)
		sep = "; "
	}
	return b.String()
}

// Unwrap returns the nodes' errors.
func (e *DialError) Unwrap() []error {
	errs := make([]error, len(e.Attempts))
	for i, a := range e.Attempts {
		errs[i] = a.Err
	}
	return errs
}

// dialer opens connections to the first node that answers.
type dialer struct {
	addrs   []string // node addresses in order of preference
	timeout time.Duration
	tls     *tls.Config
	connect func(ctx context.Context, network, addr string) (net.Conn, error)

	resolver       resolver // nil with a custom Dial, which may give names another meaning
	lookupInterval time.Duration

	reached atomic.Bool  // some node has answered
	latency atomic.Int64 // how long the last successful dial took, as a time.Duration; at least a round trip

	mu     sync.Mutex
	failed map[string]time.Time // time of the last failed dial, by node address
	nodes  map[route]*node      // the nodes with open connections
}

func newDialer(cfg Config) (*dialer, error) {
	d := &dialer{
		timeout: cfg.DialTimeout,
		tls:     cfg.TLS,
		connect: cfg.Dial,
		failed:  map[string]time.Time{},
		nodes:   map[route]*node{},

		lookupInterval: lookupInterval,
	}
	if d.connect == nil {
		d.connect = new(net.Dialer).DialContext
		d.resolver = net.DefaultResolver
	}

	home, ok := cfg.Regions[cfg.Region]
	if cfg.Region != "" && !ok {
		return nil, fmt.Errorf("%w: region %q is not in Regions", ErrConfig, cfg.Region)
	}
	d.add(shuffled(home))
	d.add(cfg.Addrs)
	for _, r := range slices.Sorted(maps.Keys(cfg.Regions)) {
		d.add(shuffled(cfg.Regions[r]))
	}

	for _, a := range d.addrs {
		_, _, err := net.SplitHostPort(a)
		// A custom Dial may give a meaning to any other text with one colon, such as unix:///path.
		custom := cfg.Dial != nil && err == nil && !strings.HasPrefix(a, "redis://") && !strings.HasPrefix(a, "rediss://")
		if endpoint.KindOf(a) != endpoint.KindHosts && !custom {
			return nil, fmt.Errorf("%w: an address is not host:port: a URL or a directory belongs in Config.URL", ErrConfig)
		}
		if err != nil {
			return nil, fmt.Errorf("%w: the address %q is not host:port", ErrConfig, a)
		}
	}
	switch n := len(d.addrs); {
	case n == 0:
		return nil, fmt.Errorf("%w: no addresses in Regions or Addrs, and no URL", ErrConfig)
	case n > MaxAddrs:
		return nil, fmt.Errorf("%w: %d addresses, at most %d are supported", ErrConfig, n, MaxAddrs)
	}
	return d, nil
}

// add appends the addresses that are not in the list yet.
func (d *dialer) add(addrs []string) {
	for _, a := range addrs {
		if !slices.Contains(d.addrs, a) {
			d.addrs = append(d.addrs, a)
		}
	}
}

// shuffled returns the nodes of a region in a random order, so that clients spread over them.
func shuffled(addrs []string) []string {
	addrs = slices.Clone(addrs)
	rand.Shuffle(len(addrs), func(i, j int) { addrs[i], addrs[j] = addrs[j], addrs[i] })
	return addrs
}

// order returns the addresses to try, with those that failed recently at the end.
func (d *dialer) order(now time.Time) []string {
	d.mu.Lock()
	defer d.mu.Unlock()
	var good, bad []string
	for _, a := range d.addrs {
		if at, failed := d.failed[a]; failed && now.Sub(at) < failureBackoff {
			bad = append(bad, a)
		} else {
			good = append(good, a)
		}
	}
	return append(good, bad...)
}

func (d *dialer) note(addr string, err error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if err == nil {
		delete(d.failed, addr)
	} else {
		d.failed[addr] = time.Now()
	}
}

// dial is go-redis's Dialer. It ignores the address and connects to the first node that responds.
func (d *dialer) dial(ctx context.Context, network, _ string) (net.Conn, error) {
	return d.dialWithin(ctx, network, d.timeout, 0)
}

// awaitNode blocks until some node has responded at least once. It gives up early if nothing listens at any
// address for the dial timeout, since the addresses are probably wrong. It bypasses go-redis, which logs every
// failed dial.
func (d *dialer) awaitNode(ctx context.Context) error {
	var last error
	began := time.Now()
	for wait := retryEvery; !d.reached.Load(); wait = min(2*wait, retryMax/2) {
		conn, err := d.dial(ctx, "tcp", "")
		if err == nil {
			return conn.Close()
		}
		var failed *DialError
		if errors.As(err, &failed) || last == nil {
			last = err
		}
		wrongAddresses := failed != nil && failed.nothingListens() && time.Since(began) >= d.timeout
		if wrongAddresses || !pause(ctx, jitter(wait)) {
			return last
		}
	}
	return nil
}

// nothingListens reports whether each address has refused the connection, or does not exist.
func (e *DialError) nothingListens() bool {
	return !slices.ContainsFunc(e.Attempts, func(a Attempt) bool {
		var dns *net.DNSError
		noSuchHost := errors.As(a.Err, &dns) && dns.IsNotFound
		return !noSuchHost && !errors.Is(a.Err, syscall.ECONNREFUSED)
	})
}

// dialWithin connects to the first node that responds, with a timeout of perNode for each. It tries the most
// preferred nodes last; skip is their number.
func (d *dialer) dialWithin(ctx context.Context, network string, perNode time.Duration, skip int) (net.Conn, error) {
	var failed DialError
	order := d.order(time.Now())
	skip %= len(order)
	for _, addr := range slices.Concat(order[skip:], order[:skip]) {
		if ctx.Err() != nil {
			break
		}
		began := time.Now()
		conn, err := d.open(ctx, network, route{addr: addr}, min(perNode, d.timeout))
		if err == nil || ctx.Err() == nil { // an error after ctx has ended is not the node's fault
			d.note(addr, err)
		}
		if err == nil {
			d.reached.Store(true)
			d.latency.Store(int64(time.Since(began)))
			return d.guard(conn, addr), nil
		}
		failed.Attempts = append(failed.Attempts, Attempt{Addr: addr, Err: err})
	}
	if len(failed.Attempts) == 0 {
		return nil, ctx.Err()
	}
	return nil, &failed
}

// open connects to one node and checks it with a PING. Once go-redis has the connection, it is too late to skip
// a hung or unready node.
func (d *dialer) open(ctx context.Context, network string, to route, limit time.Duration) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	raw, err := d.connect(ctx, network, to.target())
	if err != nil {
		return nil, err
	}

	stop := context.AfterFunc(ctx, func() { raw.SetDeadline(time.Unix(1, 0)) })
	conn, err := d.greet(ctx, raw, to.addr)
	if !stop() {
		err = context.Cause(ctx) // the cancellation has already expired the connection's deadline
	}
	if err != nil {
		raw.Close()
		return nil, err
	}
	return conn, nil
}

// greet does the TLS handshake and the first PING.
func (d *dialer) greet(ctx context.Context, conn net.Conn, addr string) (net.Conn, error) {
	if d.tls != nil {
		conf := d.tls
		if conf.ServerName == "" && !conf.InsecureSkipVerify {
			conf = conf.Clone()
			conf.ServerName, _, _ = net.SplitHostPort(addr)
		}
		secure := tls.Client(conn, conf)
		if err := secure.HandshakeContext(ctx); err != nil {
			return nil, err
		}
		conn = secure
	}
	return conn, probe(conn)
}

// pingError is an error reply to the initial PING.
type pingError string

func (r pingError) Error() string { return string(r) }

// probe sends a PING and reads the reply. NOAUTH counts as success, since authentication follows. Any other
// error (loading, protected mode, too many clients) means that another node should be used.
//
// Nodes recognize this client by the PING that precedes go-redis's HELLO, and send it error replies even with
// resp.close_on_outage.
func probe(conn io.ReadWriter) error {
	if _, err := io.WriteString(conn, "*1\r\n$4\r\nPING\r\n"); err != nil {
		return err
	}
	line := make([]byte, 0, maxProbe)
	for !bytes.HasSuffix(line, []byte("\r\n")) {
		if len(line) == cap(line) {
			return fmt.Errorf("reply to PING is not valid RESP: %.20q", line)
		}
		n, err := conn.Read(line[len(line):cap(line)])
		line = line[:len(line)+n]
		if err != nil && n == 0 {
			return err
		}
	}

	switch reply := strings.TrimSuffix(string(line), "\r\n"); {
	case reply == "+PONG" || strings.HasPrefix(reply, "-NOAUTH"):
		return nil
	case strings.HasPrefix(reply, "-"):
		return pingError(reply[1:])
	default:
		return fmt.Errorf("reply to PING is not valid RESP: %.20q", reply)
	}
}
