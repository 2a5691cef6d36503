package redisproto

import (
	"fmt"
	"time"
)

// Paused returns an error while CLIENT PAUSE holds the writes of this server's clients.
func (s *Server) Paused() error {
	if p := s.pause.Load(); p != nil && time.Now().Before(p.until) {
		return fmt.Errorf("CLIENT PAUSE holds the writes of its clients for another %v; CLIENT UNPAUSE on that node ends it", time.Until(p.until).Round(time.Second))
	}
	return nil
}

// Saturated returns an error while the server rejects new connections because it has too many.
func (s *Server) Saturated() error {
	if limit := s.MaxClients(); int64(s.ClientCount()) >= limit {
		return fmt.Errorf("it rejects new clients, because maxclients (%d) are connected; close some, or raise resp.max_clients", limit)
	}
	return nil
}
