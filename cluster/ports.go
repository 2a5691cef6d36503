package cluster

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"

	"phonond/cluster/admin"
	"phonond/cluster/clock"
	"phonond/cluster/gossip"
	"phonond/cluster/health"
	"phonond/cluster/membership"
	"phonond/cluster/metadata"
	"phonond/cluster/replica"
	"phonond/cluster/storage"
	"phonond/cluster/transport"
	"phonond/fsm"
	"phonond/fsm/system"
	"phonond/redisproto"
)

// openData locks the data directory, and reads this node's identity and the last addresses of the
// others.
func (n *Node) openData() error {
	conf := n.cfg.Config
	if err := os.MkdirAll(conf.DataDir, 0o700); err != nil {
		return err
	}
	var err error
	if n.lock, err = storage.LockDir(conf.DataDir); err != nil {
		return err
	}
	stat := n.cfg.Space
	if stat == nil && n.cfg.Storage == nil {
		stat = func() (free, total uint64, err error) { return storage.StatDisk(conf.DataDir) }
	}
	n.disk = storage.NewSpaceMonitor(conf.DataDir, uint64(conf.Disk.Low), uint64(conf.Disk.Reserve), stat, n.log)
	id, err := membership.LoadIdentity(conf.DataDir, conf.Node, conf.Region)
	if err != nil {
		return err
	}
	n.log = n.log.With("node", id.Node)
	n.self = system.Node{
		ID: id.Node, Region: id.Region, Identity: id.Seat, Incarnation: id.Incarnation, Version: n.cfg.Version,
		ClusterAddr: conf.ClusterAddr(), RESPAddr: conf.RESPAddr(), GossipAddr: conf.GossipAddr(),
	}
	n.book, err = gossip.OpenAddressBook(filepath.Join(conf.DataDir, "nodes.json"), n.log)
	if errors.Is(err, gossip.ErrInvalidAddressBook) {
		return fmt.Errorf("%w: remove it: the node then finds the others by its configuration", err)
	}
	if err != nil {
		return err
	}
	return n.openMembership(id)
}

func (n *Node) openMembership(id membership.Identity) error {
	n.clock = &clock.Monitor{
		Clocks: clock.New(n.self.ID, n.cfg.Uptime), Tasks: &n.tasks, Log: n.log, Wall: n.cfg.Wall, Uptime: n.cfg.Uptime,
		GroupTimes: n.groupTimes, SetTime: n.setTime, CanSetTime: func() error { return n.survey.Supported(fsm.SetTime) },
		Greet: func(ctx context.Context, node string) {
			if addr, ok := n.book.Addr(node); ok {
				_, _ = n.membership.Greet(ctx, addr)
			}
		},
	}
	positions, err := membership.OpenPositions(n.cfg.Config.DataDir, n.self.Identity)
	n.membership = &membership.Membership{
		Config: n.cfg.Config, Level: n.cfg.Level, Log: n.log, Fatal: n.cfg.Fatal, Uptime: n.cfg.Uptime,
		Tasks: &n.tasks, Book: n.book, Clocks: n.clock.Clocks, Positions: positions, State: &n.state,
		Self: n.me, Running: n.isRunning, Groups: n.groupsHere,
		Clock: n.clock.Local, DiskFull: func() bool { return n.disk.Space().Level == storage.SpaceFull },
	}
	n.replicas = replica.NewManager(replica.Config{
		Settings: n.cfg.Config, Log: n.log, Fatal: n.cfg.Fatal, Uptime: n.cfg.Uptime, Tasks: &n.tasks, State: &n.state, Survey: &n.survey,
		Membership: n.membership, OpenStorage: n.cfg.Storage, OpenGroup: n.openGroup, OnRetire: n.probes.Reset,
	}, id)
	return err
}

// openMux opens the port between nodes, and answers the hellos of nodes that have no cluster yet.
func (n *Node) openMux() (err error) {
	conf := n.cfg.Config
	n.mux, err = transport.New(transport.Config{
		Network: n.cfg.Network, Addr: conf.Cluster.Listen, TLS: n.cfg.ClusterTLS, Log: n.log,
		Self:    transport.Identity{ClusterName: conf.Cluster.Name, Region: n.self.Region, Node: n.self.ID},
		Resolve: n.book.Addr, Trust: n.membership.Acquaint,
	})
	if err != nil {
		return err
	}
	n.membership.Mux = n.mux
	hellos := n.mux.Handle(transport.Hello, "")
	n.tasks.Go(func() { n.membership.AnswerHellos(hellos) })
	return nil
}

// maxCommand is the highest length of a command, whatever resp.max_bulk is. A request with such a
// command still fits into an entry of 64 MiB: raft-wal can write longer entries, but cannot read them
// back.
const maxCommand = 63 << 20

// commandFrame is the length that a command may have besides its longest argument.
const commandFrame = 64 << 10

// respConfig returns the configuration of the port for clients.
func (n *Node) respConfig() redisproto.Config {
	conf := n.cfg.Config
	rc := redisproto.DefaultConfig()
	rc.Protected = conf.RESP.TLS.ClientCA == "" // a certificate is as good as a password
	rc.MaxClients, rc.ClientsLimit = health.MaxClients(conf, n.log)
	rc.IdleTimeout = conf.RESP.IdleTimeout
	rc.MaxOutput = int(conf.RESP.OutputBuffer)
	rc.MaxPubSubOutput = int(conf.RESP.PubsubBuffer)
	rc.MaxBulk = int(conf.RESP.MaxBulk)
	rc.MaxQuery = min(max(int(conf.RESP.QueryBuffer), rc.MaxBulk+commandFrame), maxCommand)
	rc.MaxBuffers = int(conf.RESP.MaxBuffers)
	rc.MaxKey = int(conf.RESP.MaxKey)
	rc.MaxTracked = conf.RESP.MaxTracked
	rc.WriteTimeout = conf.RESP.WriteTimeout
	rc.Debug = conf.RESP.Debug
	rc.Databases = fsm.Databases
	rc.Logger, rc.Audit = n.log, n.audit.Record
	rc.Commands, rc.Mode = n.commands(), admin.Mode(conf)
	rc.Settings = admin.ConfigParams{
		Config: conf, Log: n.log, LogLevel: n.cfg.LogLevel, MaxMemory: &n.memory.Limit, Shared: &n.settings,
		Share: func(ctx context.Context, name, value string) error {
			if !n.isRunning() {
				return metadata.ErrNotUp
			}
			_, err := n.state.Share(ctx, name, value)
			return err
		},
	}.Settings()
	rc.FilterLocks = fsm.FilterLocks
	rc.MemoryFull = n.refusesGrowth
	rc.CheckFeatureLevel = n.refuseRecent
	rc.NewLocalReader, rc.ReadLatest = func() redisproto.LocalReader { return n.near.Begin() }, n.near.ReadLatest
	return rc
}

// openResp opens the ports for clients and for probes.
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
	if err := n.openUsers(server); err != nil {
		return err
	}
	n.resp, n.inside = server, transport.NewPipeListener()
	n.tasks.Go(func() { server.Serve(n.inside) })
	for _, ln := range listeners {
		n.tasks.Go(func() {
			if err := server.ServeTLS(ln, n.clientTLS()); err != nil {
				n.log.Error("the port for clients is closed", "address", ln.Addr(), "error", err)
			}
		})
	}
	n.openHTTP()
	return nil
}

// openGossip starts to look for other nodes.
func (n *Node) openGossip() (err error) {
	n.gossip, err = gossip.Start(n.gossipConfig())
	return err
}

func (n *Node) gossipConfig() gossip.Config {
	conf := n.cfg.Config
	return gossip.Config{
		Self: membership.Member(n.me()), ClusterName: conf.Cluster.Name, BindAddr: conf.Gossip.Listen, AdvertiseAddr: conf.GossipAddr(),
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

// takeSeat raises this node's count of starts to the one that the cluster's state has for it. An empty data
// directory counts from the beginning, and the other nodes would keep the addresses from before the
// directory was lost.
func (n *Node) takeSeat(g *membership.Genesis) error {
	seat := g.State.Node(n.self.ID)
	if seat.Incarnation <= n.me().Incarnation {
		return nil
	}
	if err := n.replicas.RecordStart(seat.Incarnation); err != nil {
		return err
	}
	n.incarnation.Store(seat.Incarnation)
	return nil
}
