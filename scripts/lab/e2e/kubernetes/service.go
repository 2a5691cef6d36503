//go:build unix

package kubernetes

import (
	"errors"
	"math/rand/v2"
	"slices"
	"sync"
	"time"
)

// serviceDelay is how long a change of readiness takes to reach the Service. Until then, new connections may
// still go to a terminating pod.
const serviceDelay = 3 * time.Second

// service models the clients' Service: it routes each new connection to a random pod that it considers ready.
type service struct {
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

// pick returns the address of the pod that gets a new connection.
func (s *service) pick() (ip string, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.ready) == 0 {
		return "", errNoPod
	}
	return s.ready[rand.IntN(len(s.ready))].ip, nil
}
