package redisproto

import (
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"sync/atomic"
	"time"

	"phonond/redisproto/resp"
)

const (
	// acceptPause is the initial backoff after a failed accept, such as EMFILE. It doubles up to
	// maxAcceptPause.
	acceptPause    = 5 * time.Millisecond
	maxAcceptPause = time.Second
	// warnInterval rate-limits each kind of warning about closed connections.
	warnInterval = time.Minute
)

var (
	errMaxClients = resp.Err("ERR max number of clients reached")
	errProtected  = resp.Err("DENIED This server runs in protected mode: it has no password, so it takes connections " +
		"from its own machine only. Set a password, or turn protected mode off if the network is trusted, " +
		"and restart the server.")
)

// accept serves ln until it is closed, and returns that error. It retries other errors with backoff.
func (s *Server) accept(ln net.Listener, config *tls.Config) error {
	pause := acceptPause
	for {
		conn, err := ln.Accept()
		if err == nil {
			if c := s.admit(conn, config); c != nil {
				if _, c.localReads.always = ln.(readOnlyListener); c.localReads.always {
					c.enableLocalReads()
				}
				go s.serve(c)
			}
			pause = acceptPause
			continue
		}
		if errors.Is(err, net.ErrClosed) || errors.Is(err, io.EOF) || s.isClosing() {
			return err
		}
		s.stats.AcceptErrors.Add(1)
		s.cfg.Logger.Warn("cannot accept a client", "error", err, "pause", pause)
		select {
		case <-time.After(pause):
		case <-s.ctx.Done():
		}
		pause = min(2*pause, maxAcceptPause)
	}
}

func (s *Server) isClosing() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.closing
}

// admit creates a client for conn, or rejects conn and returns nil.
func (s *Server) admit(conn net.Conn, config *tls.Config) *Client {
	s.mu.Lock()
	defer s.mu.Unlock()
	var errReply resp.Value
	switch {
	case s.closing || s.rejecting:
		conn.Close()
		return nil
	case s.cfg.Protected && !s.HasPassword() && !local(conn.RemoteAddr()):
		errReply = errProtected
	case int64(len(s.clients)) >= s.clientLimit.Load():
		errReply = errMaxClients
	}
	if errReply.IsError() {
		s.stats.Rejected.Add(1)
		if config == nil {
			s.transport.Reject(conn, errReply)
		} else {
			conn.Close() // the peer expects TLS
		}
		return nil
	}
	s.stats.Connections.Add(1)
	c := newClient(s, s.ids.next(s.clients), conn, config)
	s.clients[c.id] = c
	s.wg.Add(1)
	return c
}

// warningDue reports whether a warning that was last logged at the given Unix time may be repeated, and if so updates
// that time.
func warningDue(warned *atomic.Int64) bool {
	now, last := time.Now().Unix(), warned.Load()
	return now-last >= int64(warnInterval/time.Second) && warned.CompareAndSwap(last, now)
}

// local reports whether a peer is on this machine.
func local(addr net.Addr) bool {
	if n := addr.Network(); n == "unix" || n == "pipe" {
		return true
	}
	ap, err := netip.ParseAddrPort(addr.String())
	return err == nil && ap.Addr().Unmap().IsLoopback()
}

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
