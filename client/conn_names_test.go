package client

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"phonond/client/clienttest"
)

// answers is a resolver that hangs until it is sent a list of addresses. An empty list is a failure.
type answers chan string

func (a answers) LookupNetIP(ctx context.Context, _, _ string) (ips []netip.Addr, err error) {
	select {
	case <-ctx.Done():
	case list := <-a:
		for ip := range strings.FieldsSeq(list) {
			ips = append(ips, netip.MustParseAddr(ip))
		}
	}
	if ips == nil {
		return nil, &net.DNSError{IsTemporary: true}
	}
	return ips, nil
}

func TestWaitingConnectionClosesOnlyOnceItsNameHasMoved(t *testing.T) {
	t.Parallel()
	const name = "node.test:1"
	node := clienttest.Start(t, nil)
	d := open(t, Config{Addrs: []string{name}}).dialer
	dns, pinged := make(answers), make(chan struct{}, 1)
	d.resolver, d.lookupInterval = dns, time.Millisecond
	var resolved atomic.Bool
	d.connect = func(_ context.Context, network, addr string) (net.Conn, error) {
		if addr != name {
			signal(pinged)
		} else if resolved.Swap(true) {
			return nil, &net.DNSError{IsTemporary: true}
		}
		return net.Dial(network, node.Addr)
	}
	conn, err := d.dial(t.Context(), "tcp", "")
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	conn.SetDeadline(time.Now().Add(testTimeout))
	failed := make(chan error, 1)
	go func() {
		_, err := conn.Read(make([]byte, 1))
		failed <- err
	}()

	select {
	case <-pinged:
	case err := <-failed:
		t.Fatalf("while the resolver is down: %v", err)
	}
	moved := slices.Repeat([]string{"127.0.0.2"}, movedAfter)
	for i, list := range slices.Concat(make([]string, movedAfter), moved[1:], []string{"127.0.0.2 127.0.0.1"}, moved) {
		select {
		case dns <- list:
		case err := <-failed:
			t.Fatalf("after %d lookups: %v", i, err)
		}
	}
	if err := <-failed; !errors.Is(err, errMoved) || !isUnavailable(Classify(err)) {
		t.Errorf("error = %v, want a failover because of %v", err, errMoved)
	}
}
