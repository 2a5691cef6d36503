package node

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"phonond/cluster/config"
	"phonond/cluster/internal/control/clocksync"
	"phonond/cluster/internal/control/membership"
	"phonond/cluster/internal/group/storage"
	"phonond/cluster/internal/mirrortoredis"
	"phonond/cluster/internal/peer/gossip"
	"phonond/cluster/internal/peer/transport"
	"phonond/cluster/internal/route"
	"phonond/cluster/status"
	"phonond/fsm/system"
)

// Start starts a node and returns once its ports are open. The node then joins its cluster in the background,
// and replies LOADING to clients until it has. [Node.Ready] waits for that.
//
// If the disk is full, the ports only report that. Startup continues when space is freed.
func Start(cfg Config) (_ *Node, err error) {
	if cfg.Network == nil {
		cfg.Network = transport.TCP()
	}
	if cfg.Wall == nil {
		cfg.Wall = time.Now
	}
	if cfg.Uptime == nil {
		cfg.Uptime = clocksync.Uptime
	}
	cfg.Settle = cmp.Or(cfg.Settle, 30*time.Second)
	n := &Node{cfg: cfg, log: cfg.Log, started: time.Now(), failed: make(chan error, 1)}
	n.ports.cfg = &n.cfg
	n.memory.Measure = cfg.Memory
	n.memory.Limit.Store(int64(cfg.Config.MaxMemory))
	n.tasks.Ctx, n.tasks.Cancel = context.WithCancel(context.Background())
	defer func() {
		if err != nil {
			n.Kill()
		}
	}()
	if err := n.load(); err != nil {
		return nil, err
	}
	if err := n.openResp(); err != nil {
		return nil, err
	}
	if n.disk.Space().Level == status.SpaceFull {
		n.starting.Go(func() {
			err := n.awaitSpace()
			if err == nil {
				err = n.openPorts()
			}
			n.finishStart(err)
		})
		return n, nil
	}
	if err := n.openPorts(); err != nil {
		return nil, err
	}
	n.starting.Go(func() { n.finishStart(nil) })
	return n, nil
}

// mirrorTarget returns the Redis that m describes, or nil if m is nil.
func mirrorTarget(m *config.Mirror, tls *tls.Config) *mirrortoredis.Target {
	if m == nil {
		return nil
	}
	return &mirrortoredis.Target{
		Addresses: m.Addresses,
		Username:  m.Username,
		Password:  string(m.Password),
		TLS:       tls,
		Databases: m.Databases,
		Include:   m.Include,
		Exclude:   m.Exclude,
		Prefix:    m.Prefix,
		RateLimit: m.RateLimit,
	}
}

// load locks the data directory, and wires the node from its files.
func (n *Node) load() error {
	conf := n.cfg.Config
	mirror, mirrorTLS, err := conf.OwnMirror()
	if err != nil {
		return err
	}
	nodes := n.cfg.ClusterTLS
	clients := n.cfg.ClientTLS
	n.credentials.Store(&secrets{
		nodes:        nodes,
		clients:      clients,
		certificates: conf.Certificates(nodes, clients, mirrorTLS),
		resp:         &conf.RESP,
		gossipKeys:   n.cfg.GossipKeys,
	})
	if err := os.MkdirAll(conf.DataDir, 0o700); err != nil {
		return err
	}
	n.lock, err = storage.LockDir(conf.DataDir)
	if err != nil {
		return err
	}
	stat := n.cfg.Space
	if stat == nil && n.cfg.Hooks.Storage == nil {
		stat = func() (free, total uint64, err error) { return storage.StatDisk(conf.DataDir) }
	}
	n.disk = storage.NewSpaceMonitor(conf.DataDir, uint64(conf.Disk.Low), uint64(conf.Disk.Reserve), stat, n.log)
	id, err := membership.LoadIdentity(conf.DataDir, conf.Node, conf.Region)
	if err != nil {
		return err
	}
	n.log = n.log.With("node", id.Node)
	n.ports.log = n.log
	n.self.Store(&system.Node{
		ID:          id.Node,
		Region:      id.Region,
		Identity:    id.Mark,
		Incarnation: id.Incarnation,
		Version:     n.cfg.Version,
		ClusterAddr: conf.ClusterAddr(),
		RESPAddr:    conf.RESPAddr(),
		GossipAddr:  conf.GossipAddr(),
	})
	n.ports.book, err = gossip.OpenAddressBook(filepath.Join(conf.DataDir, "nodes.json"), n.log)
	if errors.Is(err, gossip.ErrInvalidAddressBook) {
		return fmt.Errorf("%w: delete the file; the node will then find its peers from its configuration", err)
	}
	if err != nil {
		return err
	}
	positions, err := membership.OpenPositions(conf.DataDir, id.Mark)
	if err != nil {
		return err
	}
	n.wire(id, positions, mirrorTarget(mirror, mirrorTLS))
	return nil
}

// openPorts records this start in the identity file, and opens the ports for other nodes. It must follow openResp, which
// loads the initial ACL users that the peer handshake needs.
func (n *Node) openPorts() error {
	if err := n.replicas.RecordStart(n.me().Incarnation); err != nil {
		return err
	}
	if err := n.ports.openMux(n.membership); err != nil {
		return err
	}
	if membership.InCluster(n.cfg.Config.DataDir) {
		if err := n.ports.openGossip(n.me()); err != nil {
			return err
		}
	}
	n.ports.open.Store(true)
	n.serveStartup(n.ports.mux)
	n.tasks.Go(func() { n.disk.Run(n.tasks.Ctx) })
	n.tasks.Go(func() { n.credentials.watchExpiry(&n.tasks, n.log, n.cfg.Wall) })
	n.telemetry.start(&n.tasks)
	return nil
}

// finishStart joins the cluster, unless err reports that an earlier step failed. Any failure is fatal.
func (n *Node) finishStart(err error) {
	if err == nil {
		err = n.findAndJoin()
	}
	if err != nil && n.tasks.Ctx.Err() == nil {
		n.failed <- err
		n.cfg.Fatal(err)
	}
}

func (n *Node) findAndJoin() error {
	g, id, err := n.membership.Find(n.tasks.Ctx)
	if err != nil {
		return err
	}
	state, err := membership.LoadState(n.cfg.Config.DataDir, g)
	if err != nil {
		n.log.Warn("cannot load the saved cluster metadata; starting from the bootstrap metadata", "error", err)
	}
	for _, text := range membership.IgnoredSettings(n.cfg.Config, state) {
		n.log.Warn(text)
	}
	if err := n.adoptIncarnation(g); err != nil {
		return err
	}
	// A joining node gossips only now, because it advertises the incarnation (start count), which joining may raise.
	if err := n.ports.openGossip(n.me()); err != nil {
		return err
	}
	n.ports.mux.SetCluster(id)
	n.membership.Enter(g)
	if err := n.setState(state); err != nil {
		return err
	}
	if err := n.replicas.Open(g, &n.backend.table); err != nil {
		return err
	}
	n.run(n.newRouter())
	return nil
}

// adoptIncarnation raises this node's incarnation (start count) to the value in the cluster metadata. An empty
// data directory counts from 1 again, and peers prefer the addresses with the highest count, so they would
// otherwise keep using the node's old addresses.
func (n *Node) adoptIncarnation(g *membership.Genesis) error {
	self, member := n.me(), g.State.Node(n.ID())
	if member.Incarnation <= self.Incarnation {
		return nil
	}
	if err := n.replicas.RecordStart(member.Incarnation); err != nil {
		return err
	}
	self.Incarnation = member.Incarnation
	n.self.Store(&self)
	return nil
}

// run starts serving clients and peers, and starts the background tasks.
func (n *Node) run(r *route.Router) {
	n.following.Lock()
	n.replicas.RetireOutdated(n.state.Load()) // never serve from replicas left over from before their group was recovered
	n.backend.router.Store(r)
	n.following.Unlock()
	links := n.ports.mux.Handle(transport.Link, "")
	n.tasks.Go(func() { n.peers.Serve(links) })
	n.tasks.Go(func() { r.KeepWaitsRegistered(n.tasks.Ctx) })
	n.backend.broker.Start()
	n.controllers.start(&n.tasks)
	reads := &n.backend.everywhere
	for _, task := range []func(){
		n.followSystem, n.probes.Run, n.replicas.Run, n.commands.backup.Run, reads.SyncPrefixes, reads.KeepRegistered,
		n.membership.ReportPositions, n.membership.Rediscover, n.membership.CompleteChanges, n.sentinel.Run,
	} {
		n.tasks.Go(task)
	}
}
