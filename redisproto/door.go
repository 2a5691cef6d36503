package redisproto

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"net/netip"
	"time"

	"phonond/redisproto/codec"
	"phonond/redisproto/resp"
)

const (
	// acceptPause is how long the server waits after it could not accept a connection, for
	// example because no file descriptor was free. The pause doubles with each further
	// failure, up to maxAcceptPause.
	acceptPause    = 5 * time.Millisecond
	maxAcceptPause = time.Second
	// maxRejecting is to how many refused connections the server sends the reason at the
	// same time. Further connections are closed without a reason.
	maxRejecting = 64
	// foreignPause is the least time between two warnings about peers that do not speak the
	// Redis protocol.
	foreignPause = time.Minute
)

var (
	errMaxClients = resp.Err("ERR max number of clients reached")
	errProtected  = resp.Err("DENIED This server runs in protected mode: it has no password, so it takes connections " +
		"from its own machine only. Set a password, or turn protected mode off if the network is trusted, " +
		"and restart the server.")
)

// accept serves the clients of a listener until it is closed, and then returns its error. After any other error it
// pauses and tries again.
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

// admit creates the client for conn, or refuses the connection and returns nil.
func (s *Server) admit(conn net.Conn, config *tls.Config) *Client {
	s.mu.Lock()
	defer s.mu.Unlock()
	var refusal resp.Value
	switch {
	case s.closing:
		conn.Close()
		return nil
	case s.cfg.Protected && !s.HasPassword() && !local(conn.RemoteAddr()):
		refusal = errProtected
	case int64(len(s.clients)) >= s.tune.maxClients.Load():
		refusal = errMaxClients
	}
	if refusal.IsError() {
		s.stats.Rejected.Add(1)
		s.turnAway(conn, refusal, config != nil)
		return nil
	}
	s.keepAlive(conn)
	s.stats.Connections.Add(1)
	c := newClient(s, s.ids.next(s.clients), conn, config)
	s.clients[c.id] = c
	s.wg.Add(1)
	return c
}

// keepAlive makes the operating system probe silent peers, and end the connections of those
// that do not answer.
func (s *Server) keepAlive(conn net.Conn) {
	if tcp, ok := conn.(*net.TCPConn); ok {
		idle := time.Duration(s.tune.keepAlive.Load())
		// As in Redis, the connection ends after three unanswered probes, when the peer has
		// been silent for twice as long as idle.
		tcp.SetKeepAliveConfig(net.KeepAliveConfig{Enable: idle > 0, Idle: idle, Interval: max(idle/3, time.Second), Count: 3})
	}
}

// turnAway closes a refused connection. It sends the reason first, unless the peer expects TLS.
func (s *Server) turnAway(conn net.Conn, refusal resp.Value, secret bool) {
	if secret {
		conn.Close()
		return
	}
	select {
	case s.reject <- struct{}{}:
	default:
		conn.Close()
		return
	}
	s.wg.Go(func() {
		defer func() { <-s.reject }()
		defer conn.Close()
		stop := context.AfterFunc(s.ctx, func() { conn.Close() })
		defer stop()
		conn.SetDeadline(time.Now().Add(lingerTime))
		if _, err := conn.Write(codec.AppendReply(nil, refusal, 2)); err != nil {
			return
		}
		if half, ok := conn.(interface{ CloseWrite() error }); ok && half.CloseWrite() == nil {
			io.Copy(io.Discard, io.LimitReader(conn, lingerBytes))
		}
	})
}

// foreign logs a warning about a client that does not speak the Redis protocol, at most one in
// each foreignPause.
func (s *Server) foreign(c *Client) {
	now := time.Now().Unix()
	if last := s.warned.Load(); now-last >= int64(foreignPause/time.Second) && s.warned.CompareAndSwap(last, now) {
		s.cfg.Logger.Warn("closed a connection that does not speak the Redis protocol: HTTP, or TLS on the plain port",
			"client", c.addr)
	}
}

// local reports whether a peer is on this machine.
func local(addr net.Addr) bool {
	if n := addr.Network(); n == "unix" || n == "pipe" {
		return true
	}
	ap, err := netip.ParseAddrPort(addr.String())
	return err == nil && ap.Addr().Unmap().IsLoopback()
}
