package redisproto

import (
	"fmt"
	"time"
)

// Paused returns an error while CLIENT PAUSE is blocking writes.
func (s *Server) Paused() error {
	if p := s.pause.Load(); p != nil && time.Now().Before(p.until) {
		return fmt.Errorf("CLIENT PAUSE is blocking writes for another %v; run CLIENT UNPAUSE on that node to resume", time.Until(p.until).Round(time.Second))
	}
	return nil
}

// Saturated returns an error while the server is at maxclients.
func (s *Server) Saturated() error {
	if limit := s.MaxClients(); int64(s.ClientCount()) >= limit {
		return fmt.Errorf("maxclients (%d) reached, so new connections are rejected; close some, or raise resp.max_clients", limit)
	}
	return nil
}
