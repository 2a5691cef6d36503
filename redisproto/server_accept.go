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
		"from its own machine only. Set a password, or require client certificates with resp.tls.client_ca, " +
		"and restart the server.")
	errPlaintext = resp.Err("DENIED " + PlaintextRefusal)
)

// PlaintextRefusal tells a client at a public address why a port without TLS does not serve it.
const PlaintextRefusal = "This port has no TLS, and the client's address is not private, so passwords and data could " +
	"cross the internet in the clear. Set resp.tls, or resp.public_plaintext if the network is yours, and restart the server."

// accept serves ln until it is closed, and returns that error unless the server has closed it. It retries other errors
// with backoff.
func (s *Server) accept(ln net.Listener, config *tls.Config) error {
	pause := acceptPause
	for {
		conn, err := ln.Accept()
		if err == nil {
			if c := s.admit(ln, conn, config); c != nil {
				_, c.localReads.always = ln.(readOnlyListener)
				if c.localReads.always {
					c.localReads.enable(s.cfg.NewLocalReader)
				}
				go s.serve(c)
			}
			pause = acceptPause
			continue
		}
		if s.life.closing() {
			return nil
		}
		if errors.Is(err, net.ErrClosed) || errors.Is(err, io.EOF) {
			return err
		}
		s.stats.AcceptErrors.Add(1)
		s.cfg.Logger.Warn("cannot accept a client", "error", err, "pause", pause)
		select {
		case <-time.After(pause):
		case <-s.life.open.Done():
		}
		pause = min(2*pause, maxAcceptPause)
	}
}

// admit creates a client for a connection from ln, or rejects conn and returns nil.
func (s *Server) admit(ln net.Listener, conn net.Conn, config *tls.Config) *Client {
	if _, trusted := ln.(trustedListener); trusted {
		return s.admitTrusted(conn)
	}
	if s.cfg.Protected && !s.HasPassword() && !local(conn.RemoteAddr()) {
		s.refuse(conn, config, errProtected, s.clients.rejecting.Load())
		return nil
	}
	if config == nil && !s.cfg.PublicPlaintext && IsPublicPeer(conn.LocalAddr(), ipOf(conn.RemoteAddr())) {
		if s.plaintextWarning.due() {
			s.cfg.Logger.Warn("refused a client at a public address: set resp.tls, or resp.public_plaintext if the network is yours",
				"client", conn.RemoteAddr().String())
		}
		s.refuse(conn, config, errPlaintext, s.clients.rejecting.Load())
		return nil
	}
	return s.register(conn, config, netip.Addr{})
}

// register creates a client if the registry has room for it. trustedPeer is zero except on the trusted port.
func (s *Server) register(conn net.Conn, config *tls.Config, trustedPeer netip.Addr) *Client {
	c, full := s.clients.add(func(id int64) *Client {
		c := newClient(s, id, conn, config)
		c.account.trustedPeer = trustedPeer
		return c
	})
	if c == nil {
		s.refuse(conn, config, errMaxClients, !full)
		return nil
	}
	s.stats.Connections.Add(1)
	s.life.wg.Add(1)
	c.forgetUser() // after add, so that no change of the users is missed
	return c
}

// refuse tells a client why it is kept out, and closes its connection. silent is set if the registry refuses all
// clients, as after [Server.RejectClients]: the connection then gets no reply, and does not count as rejected.
func (s *Server) refuse(conn net.Conn, config *tls.Config, errReply resp.Value, silent bool) {
	if !silent {
		s.stats.Rejected.Add(1)
	}
	if silent || config != nil { // a peer that expects TLS could not read the error
		conn.Close()
	} else {
		s.transport.Reject(conn, errReply)
	}
}

// throttle limits how often a warning is logged.
type throttle struct{ last atomic.Int64 } // Unix time

// due reports whether the warning may be logged now, and if so records that it was.
func (t *throttle) due() bool {
	now, last := time.Now().Unix(), t.last.Load()
	return now-last >= int64(warnInterval/time.Second) && t.last.CompareAndSwap(last, now)
}

// local reports whether a peer is on this machine.
func local(addr net.Addr) bool {
	if n := addr.Network(); n == "unix" || n == "pipe" {
		return true
	}
	return ipOf(addr).IsLoopback()
}

// sharedAddresses is the range of RFC 6598, which VPNs and Kubernetes use as a private network.
var sharedAddresses = netip.MustParsePrefix("100.64.0.0/10")

// IsPublic reports whether traffic with ip may cross the internet.
func IsPublic(ip netip.Addr) bool {
	return ip.IsGlobalUnicast() && !ip.IsPrivate() && !sharedAddresses.Contains(ip.Unmap())
}

// IsPublicPeer reports whether a client that has connected to the address own is public, and on another machine.
func IsPublicPeer(own net.Addr, peer netip.Addr) bool { return IsPublic(peer) && peer != ipOf(own) }

// ipOf returns a peer's IP address in the form that networks match. It is zero if addr has none.
func ipOf(addr net.Addr) netip.Addr {
	ap, _ := netip.ParseAddrPort(addr.String())
	return ap.Addr().Unmap().WithZone("")
}

// Paused returns an error while CLIENT PAUSE is blocking writes.
func (s *Server) Paused() error {
	if p := s.pause.active(); p != nil {
		return fmt.Errorf("CLIENT PAUSE is blocking writes for another %v; run CLIENT UNPAUSE on that node to resume",
			time.Until(p.until).Round(time.Second))
	}
	return nil
}

// Saturated returns an error while the server is at maxclients.
func (s *Server) Saturated() error {
	if limit := s.MaxClients(); int64(s.ClientCount()) >= limit {
		return fmt.Errorf("maxclients (%d) reached, so new connections are rejected; close some, or raise resp.max_clients",
			limit)
	}
	return nil
}
