package node

import (
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"

	"phonond/cluster/config"
	"phonond/cluster/internal/commands/sentinel"
	"phonond/cluster/internal/control/health"
	"phonond/cluster/internal/late"
	"phonond/cluster/internal/observe/console"
	"phonond/cluster/internal/observe/httpserver"
	"phonond/cluster/internal/peer/transport"
	"phonond/cluster/internal/tasks"
	"phonond/redisproto"
)

// clientPorts are the ports for clients and operators: RESP, Sentinel and HTTP.
type clientPorts struct {
	network transport.Network
	log     *slog.Logger
	tasks   *tasks.Tasks

	server  *late.Value[*redisproto.Server] // set by open
	local   *transport.PipeListener         // listener for client connections from within the process
	http    *httpserver.Server              // nil if http.listen is off
	console console.Console
}

func (n *Node) newClientPorts() *clientPorts {
	return &clientPorts{
		network: n.cfg.Network,
		log:     n.log,
		tasks:   &n.tasks,
		server:  &n.late.server,
		local:   transport.NewPipeListener(),
	}
}

// open opens the RESP ports, and serves them with server.
func (c *clientPorts) open(server *redisproto.Server, conf *config.RESP, tls *tls.Config) error {
	ln, err := c.network.Listen(conf.Listen)
	if err != nil {
		return fmt.Errorf("resp.listen: %w", err)
	}
	listeners := []net.Listener{ln}
	if conf.ReplicaListen != "" {
		near, err := c.network.Listen(conf.ReplicaListen)
		if err != nil {
			return errors.Join(fmt.Errorf("resp.replica_listen: %w", err), ln.Close())
		}
		listeners = append(listeners, redisproto.ReadOnlyListener(near))
	}

	c.server.Set(server)
	c.tasks.Go(func() { server.Serve(c.local) })
	for _, ln := range listeners {
		c.serve(server, ln, tls)
	}
	return nil
}

// listenTrusted binds the trusted port. The listener is nil if that port is off.
func (c *clientPorts) listenTrusted(conf *config.RESP) (net.Listener, error) {
	if conf.TrustedListen == "" {
		return nil, nil
	}
	ln, err := c.network.Listen(conf.TrustedListen)
	if err != nil {
		return nil, fmt.Errorf("resp.trusted_listen: %w", err)
	}
	return redisproto.TrustedListener(closeFirstOnExit(ln)), nil
}

// checkTrusted returns an error if the trusted port cannot be bound. The port stays closed until [Node.run]: phonon's
// redis-py tries the next address of a host name after a refused connection, but not after LOADING.
func (c *clientPorts) checkTrusted(conf *config.RESP) error {
	ln, err := c.listenTrusted(conf)
	if ln == nil {
		return err
	}
	return ln.Close()
}

func (c *clientPorts) serve(server *redisproto.Server, ln net.Listener, tls *tls.Config) {
	c.tasks.Go(func() {
		if err := server.ServeTLS(ln, tls); err != nil {
			c.log.Error("client listener failed", "address", ln.Addr(), "error", err)
		}
	})
}

// openSentinel opens the Sentinel port, if one is configured.
func (c *clientPorts) openSentinel(s *sentinel.Sentinel, conf *config.Sentinel, tls *tls.Config) error {
	if conf.Listen == config.Off {
		return nil
	}
	ln, err := c.network.Listen(conf.Listen)
	if err != nil {
		return fmt.Errorf("sentinel.listen: %w", err)
	}
	if conf.TLS == config.Off {
		tls = nil
	}
	c.serve(s.Open(c.server.Get()), ln, tls)
	return nil
}

// openHTTP opens the port for probes, metrics and the console, and adds the console to conf. The node
// works without the port, so failing to listen is not fatal.
func (c *clientPorts) openHTTP(addr string, conf httpserver.Config) {
	if addr == config.Off {
		return
	}
	ln, err := c.network.Listen(addr)
	if err != nil {
		c.log.Error("probes and metrics are unavailable: set http.listen to another address, or to off", "error", err)
		return
	}
	c.console = console.New(consoleNode{ports: c, Server: c.server.Get()})
	conf.Console = c.console
	c.http = httpserver.New(conf)
	c.tasks.Go(func() {
		if err := c.http.Serve(ln); err != nil {
			c.log.Error("HTTP listener failed", "error", err)
		}
	})
}

// consoleNode implements [console.Node].
type consoleNode struct {
	*redisproto.Server
	ports *clientPorts
}

func (n consoleNode) Dial(user, addr string) (net.Conn, error) { return n.ports.dialLocal(user, addr) }

func (c *clientPorts) closeHTTP() {
	if c.http != nil {
		c.http.Close()
		c.console.Close()
	}
}

// dialLocal opens an in-process connection as the given user, without a password. The user "" has all
// permissions.
func (c *clientPorts) dialLocal(user, addr string) (net.Conn, error) {
	client, server := net.Pipe()
	if !c.local.Offer(redisproto.InProcess(server, user, addr)) {
		client.Close()
		return nil, health.ErrStopping
	}
	return client, nil
}
