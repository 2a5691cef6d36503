package cluster

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"

	"phonond/cluster/config"
	"phonond/cluster/gossip"
	"phonond/cluster/health"
	"phonond/cluster/httpserver"
	"phonond/cluster/httpserver/console"
	"phonond/cluster/info"
	"phonond/cluster/membership"
	"phonond/cluster/metadata"
	"phonond/cluster/settings"
	"phonond/cluster/transport"
	"phonond/fsm"
	"phonond/redisproto"
	"phonond/redisproto/acl"
	"phonond/redisproto/command"
)

// maxCommand caps the size of a command regardless of resp.max_bulk, so that its request fits in a 64 MiB
// entry. raft-wal can write larger entries but cannot read them back.
const maxCommand = 63 << 20

// commandOverhead is the size allowed for a command in addition to its longest argument.
const commandOverhead = 64 << 10

// respConfig returns the configuration of the Redis server.
func (n *Node) respConfig() redisproto.Config {
	conf := n.cfg.Config
	rc := redisproto.DefaultConfig()
	rc.Protected = conf.RESP.TLS.ClientCA == "" // a client certificate substitutes for a password
	rc.MaxClients, rc.ClientsLimit = health.MaxClients(conf, n.log)
	rc.IdleTimeout = conf.RESP.IdleTimeout
	rc.MaxOutput = int(conf.RESP.OutputBuffer)
	rc.MaxPubSubOutput = int(conf.RESP.PubsubBuffer)
	rc.MaxBulk = int(conf.RESP.MaxBulk)
	rc.MaxQuery = min(max(int(conf.RESP.QueryBuffer), rc.MaxBulk+commandOverhead), maxCommand)
	rc.MaxBuffers = int(conf.RESP.MaxBuffers)
	rc.MaxKey = int(conf.RESP.MaxKey)
	rc.MaxTracked = conf.RESP.MaxTracked
	rc.WriteTimeout = conf.RESP.WriteTimeout
	rc.Debug = conf.RESP.Debug
	rc.CloseOnOutage = conf.RESP.CloseOnOutage
	rc.Databases = command.Databases
	rc.Logger, rc.Audit = n.log, n.audit.Record
	rc.Commands, rc.Mode = n.commands(), info.Mode(conf)
	rc.Settings = settings.Params{
		Config: conf, Log: n.log, LogLevel: n.cfg.LogLevel, MaxMemory: &n.memory.Limit, Shared: &n.settings,
		Share: func(ctx context.Context, name, value string) error {
			if !n.isRunning() {
				return metadata.ErrStarting
			}
			_, err := n.state.Share(ctx, name, value)
			return err
		},
	}.Settings()
	rc.FilterLocks = fsm.FilterLocks
	rc.MemoryFull = n.rejectsOOM
	rc.CheckFeatureLevel = n.checkFeatureLevel
	rc.NewLocalReader, rc.ReadLatest = func() redisproto.LocalReader { return n.localReads.Begin() }, n.localReads.ReadLatest
	if conf.Sentinel.Replicas {
		rc.Master = n.sentinel.Master
	}
	return rc
}

// openResp opens the client ports and the HTTP port.
func (n *Node) openResp() error {
	server, err := redisproto.New(n.respConfig(), backend{n})
	if err != nil {
		return err
	}
	ln, err := n.cfg.Network.Listen(n.cfg.Config.RESP.Listen)
	if err != nil {
		return fmt.Errorf("resp.listen: %w", err)
	}
	listeners := []net.Listener{ln}
	if addr := n.cfg.Config.RESP.ReplicaListen; addr != "" {
		near, err := n.cfg.Network.Listen(addr)
		if err != nil {
			return errors.Join(fmt.Errorf("resp.replica_listen: %w", err), ln.Close())
		}
		listeners = append(listeners, redisproto.ReadOnlyListener(near))
	}
	server.SetNode(membership.ClientIDPrefix(nil, n.self.ID), n.started)
	server.SetPasswords(n.cfg.Config.RESP.Passwords())
	if err := n.loadUsers(server); err != nil {
		return err
	}
	n.resp, n.localConns = server, transport.NewPipeListener()
	n.tasks.Go(func() { server.Serve(n.localConns) })
	for _, ln := range listeners {
		n.tasks.Go(func() { n.serveClients(server, ln, n.clientTLS()) })
	}
	n.openHTTP()
	return n.openSentinel()
}

func (n *Node) serveClients(server *redisproto.Server, ln net.Listener, config *tls.Config) {
	if err := server.ServeTLS(ln, config); err != nil {
		n.log.Error("client listener failed", "address", ln.Addr(), "error", err)
	}
}

// openGossip starts gossip.
func (n *Node) openGossip() (err error) {
	n.gossip, err = gossip.Start(n.gossipConfig())
	return err
}

func (n *Node) gossipConfig() gossip.Config {
	conf := n.cfg.Config
	return gossip.Config{
		Self: membership.GossipMember(n.me()), ClusterName: conf.Cluster.Name, BindAddr: conf.Gossip.Listen, AdvertiseAddr: conf.GossipAddr(),
		Keys: n.cfg.GossipKeys, Transport: n.cfg.Gossip, WAN: len(conf.Regions) > 1, Seeds: n.seeds, Lookup: n.cfg.Lookup, Log: n.log,
		OnChange: func(ms []gossip.Member) {
			for _, m := range ms {
				if m.ID != n.self.ID {
					n.book.Learn(m)
				}
			}
		},
		OnConflict: func(c gossip.Conflict) {
			n.log.Error("two nodes use the same id", "conflict", c)
		},
	}
}

// seeds returns the gossip addresses of all other nodes in the address book.
func (n *Node) seeds() []string {
	var addrs []string
	for _, m := range n.book.All() {
		if m.GossipAddr != "" && m.ID != n.self.ID {
			addrs = append(addrs, m.GossipAddr)
		}
	}
	return addrs
}

// loadUsers sets the ACL users before the first client connects: from the saved metadata if there is any,
// otherwise from the configuration.
func (n *Node) loadUsers(server *redisproto.Server) error {
	if s := membership.SavedState(n.cfg.Config.DataDir); s != nil {
		server.SetUsers(s.Users)
		return nil
	}
	users, err := initialUsers(server, n.cfg.Config)
	if err != nil {
		return err
	}
	n.membership.Users = users
	server.SetUsers(users)
	return nil
}

// initialUsers returns the configured users for a new cluster, in their stored form.
func initialUsers(server *redisproto.Server, conf *config.Config) (map[string]string, error) {
	var lines []acl.Line
	for _, user := range conf.RESP.Users() {
		lines = append(lines, acl.Line(user))
	}
	rules, err := server.ParseUsers(lines)
	if err != nil {
		return nil, fmt.Errorf("resp.users_file: %w", err)
	}
	return rules, nil
}

// openHTTP opens the port for probes, metrics and the console. The node works without it, so failing to listen
// is not fatal.
func (n *Node) openHTTP() {
	conf := n.cfg.Config
	if conf.HTTP.Listen == config.Off {
		return
	}
	ln, err := n.cfg.Network.Listen(conf.HTTP.Listen)
	if err != nil {
		n.log.Error("probes and metrics are unavailable: set http.listen to another address, or to off", "error", err)
		return
	}
	n.console = console.New(n.dialLocal)
	n.http = httpserver.New(httpserver.Config{TLS: n.clientTLS(), Alive: n.Alive, Serves: n.probes.Serving, Ready: n.ReadyNow, Metrics: n.metrics.Handler(n.log), Console: n.console, Log: n.log,
		NeedsCertificate: func() bool { c := n.tlsConfigs.Load().Clients; return c != nil && c.ClientCAs != nil },
		HasPassword:      n.resp.HasPassword, Login: n.resp.Authenticate, Allowed: n.resp.MayRun,
	})
	n.tasks.Go(func() {
		if err := n.http.Serve(ln); err != nil {
			n.log.Error("HTTP listener failed", "error", err)
		}
	})
}

// dialLocal opens an in-process connection as the given user, without a password. The user "" has all
// permissions.
func (n *Node) dialLocal(user, addr string) (net.Conn, error) {
	client, server := net.Pipe()
	if !n.localConns.Offer(redisproto.InProcess(server, user, addr)) {
		client.Close()
		return nil, health.ErrStopping
	}
	return client, nil
}

// clientTLS returns the TLS configuration of the client and HTTP ports. Each new connection uses the latest
// certificate.
func (n *Node) clientTLS() *tls.Config {
	if n.cfg.ClientTLS == nil {
		return nil
	}
	return &tls.Config{GetConfigForClient: func(*tls.ClientHelloInfo) (*tls.Config, error) { return n.tlsConfigs.Load().Clients, nil }}
}
