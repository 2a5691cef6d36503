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

// serviceDelay is how long it takes until new connections follow a change of a pod. Until then the Service sends clients to a pod
// that ends.
const serviceDelay = 3 * time.Second

// service is the Service for clients: it leads each new connection to any of the pods that it believes to be ready.
type service struct {
	port string // of the pods
	tls  *tls.Config

	mu    sync.Mutex
	ready []*pod
}

var errNoPod = errors.New("connection refused: the service has no pod that is ready")

// setAfterDelay changes later where connections go.
func (s *service) setAfterDelay(p *pod, ready bool) {
	time.AfterFunc(serviceDelay, func() { s.statefulSet(p, ready) })
}

func (s *service) statefulSet(p *pod, ready bool) {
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
