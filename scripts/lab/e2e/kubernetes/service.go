//go:build unix

package kubernetes

import (
	"context"
	"crypto/tls"
	"errors"
	"math/rand/v2"
	"net"
	"slices"
	"sync"
	"time"
)

// serviceDelay is how long a change of readiness takes to reach the Service. Until then, new connections may
// still go to a terminating pod.
const serviceDelay = 3 * time.Second

// service models the clients' Service: it routes each new connection to a random pod that it considers ready.
type service struct {
	port string // name of the container port to which the Service routes
	tls  *tls.Config

	mu    sync.Mutex
	ready []*pod
}

var errNoPod = errors.New("connection refused: the service has no pod that is ready")

// setAfterDelay applies a change of readiness after serviceDelay.
func (s *service) setAfterDelay(p *pod, ready bool) {
	time.AfterFunc(serviceDelay, func() { s.setReady(p, ready) })
}

func (s *service) setReady(p *pod, ready bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.ready = slices.DeleteFunc(s.ready, func(q *pod) bool { return q == p })
	if ready {
		s.ready = append(s.ready, p)
	}
}

// reachable returns an error if a connection would be refused.
func (s *service) reachable() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.ready) == 0 {
		return errNoPod
	}
	return nil
}

// dial connects a client.
func (s *service) dial(ctx context.Context, network, _ string) (net.Conn, error) {
	s.mu.Lock()
	if len(s.ready) == 0 {
		s.mu.Unlock()
		return nil, errNoPod
	}
	addr := s.ready[rand.IntN(len(s.ready))].addrs[s.port]
	s.mu.Unlock()
	d := tls.Dialer{Config: s.tls}
	return d.DialContext(ctx, network, addr)
}
