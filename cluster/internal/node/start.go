package node

import (
	"time"

	"phonond/cluster/internal/control/membership"
	"phonond/cluster/internal/control/metadata"
	"phonond/cluster/internal/peer/transport"
	"phonond/cluster/status"
)

// Start starts a node and returns once its ports are open. The node then joins its cluster in the background,
// and replies LOADING to clients until it has. [Node.Ready] waits for that.
//
// If the disk is full, the ports only report that. Startup continues when space is freed.
func Start(cfg Config) (_ *Node, err error) {
	n, err := load(cfg.withDefaults())
	if err != nil {
		if cfg.Gossip != nil {
			cfg.Gossip.Shutdown() // the node owns the transport
		}
		return nil, err
	}
	defer func() {
		if err != nil {
			n.Kill()
		}
	}()

	if err := n.openClientPorts(); err != nil {
		return nil, err
	}
	if n.dir.disk.Space().Level == status.SpaceFull {
		n.starting.Go(func() {
			err := n.awaitSpace()
			if err == nil {
				err = n.openPeerPorts()
			}
			n.finishStart(err)
		})
		return n, nil
	}
	if err := n.openPeerPorts(); err != nil {
		return nil, err
	}
	n.starting.Go(func() { n.finishStart(nil) })
	return n, nil
}

// load locks the data directory, and constructs the node from its files.
func load(cfg Config) (*Node, error) {
	started := time.Now()
	conf := cfg.Config
	mirror, mirrorTLS, err := conf.OwnMirror()
	if err != nil {
		return nil, err
	}
	creds := new(credentials)
	creds.Store(&secrets{
		nodes:        cfg.ClusterTLS,
		clients:      cfg.ClientTLS,
		certificates: conf.Certificates(cfg.ClusterTLS, cfg.ClientTLS, mirrorTLS),
		resp:         &conf.RESP,
		gossipKeys:   cfg.GossipKeys,
	})

	dir, err := openDataDir(cfg)
	if err != nil {
		return nil, err
	}
	return newNode(cfg, started, dir, creds, mirrorTarget(conf.Region, mirror, mirrorTLS)), nil
}

// openPeerPorts records this start in the identity file, and opens the ports for other nodes. It must follow
// openClientPorts, which loads the initial ACL users that the peer handshake needs.
func (n *Node) openPeerPorts() error {
	if err := n.ports.openMux(n.membership); err != nil {
		return err
	}
	if err := n.membership.CheckTwin(n.tasks.Ctx, n.dir.identity.ClusterAddr); err != nil {
		return err
	}
	if err := n.membership.CheckPeers(n.tasks.Ctx, n.dir.saved); err != nil {
		return err
	}
	if err := n.replicas.RecordStart(n.me().Incarnation); err != nil {
		return err
	}
	hellos := n.late.mux.Get().Handle(transport.Hello, "")
	n.tasks.Go(func() { n.membership.ServeHellos(hellos) })
	if membership.InCluster(n.cfg.Config.DataDir) {
		if err := n.ports.openGossip(n.me()); err != nil {
			return err
		}
	}
	n.ports.open.Store(true)

	n.serveStartup(n.late.mux.Get())
	n.tasks.Go(func() { n.dir.disk.Run(n.tasks.Ctx) })
	n.tasks.Go(func() { n.credentials.watchExpiry(&n.tasks, n.log, n.cfg.Wall) })
	n.telemetry.start(&n.tasks)
	return nil
}

// finishStart joins the cluster and runs the node, unless err reports that an earlier step failed. A failure is fatal
// unless the node is stopping anyway.
func (n *Node) finishStart(err error) {
	if err == nil {
		err = n.join()
	}
	if err == nil {
		err = n.run()
	}
	if err != nil && n.tasks.Ctx.Err() == nil {
		n.failed <- err
		n.cfg.Fatal(err)
	}
}

// join finds the node's cluster, and opens its replicas.
func (n *Node) join() error {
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
	n.late.mux.Get().SetCluster(id)
	n.membership.Enter(g)

	if err := n.follower.apply(state); err != nil {
		return err
	}
	return n.replicas.Open(g, &n.table)
}

// adoptIncarnation raises this node's incarnation (start count) to the value in the cluster metadata. An empty
// data directory counts from 1 again, and peers prefer the addresses with the highest count, so they would
// otherwise keep using the node's old addresses.
func (n *Node) adoptIncarnation(g *membership.Genesis) error {
	self := n.me()
	member := g.State.Node(n.ID())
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
func (n *Node) run() error {
	// The trusted port is bound before the node can report that it is ready, and served only once no command gets
	// LOADING. Raising old metadata can take long, and the port's clients try another node only if it is closed.
	tooOld := metadata.TooOld(n.state.Load())
	if tooOld {
		n.route()
		if err := n.membership.RaiseToLowest(n.tasks.Ctx); err != nil {
			return err
		}
	}
	trusted, err := n.clients.listenTrusted(&n.cfg.Config.RESP)
	if err != nil {
		return err
	}
	if !tooOld {
		n.route()
	}
	if trusted != nil {
		n.clients.serve(n.late.server.Get(), trusted, nil)
	}
	n.control()
	return nil
}

// route publishes the router, serves RPCs, and starts the tasks that follow the cluster.
func (n *Node) route() {
	n.registerHandlers()
	router := n.newRouter()
	n.follower.startRouting(router)

	links := n.late.mux.Get().Handle(transport.Link, "")
	n.tasks.Go(func() { n.peers.Serve(links) })
	n.tasks.Go(func() { router.KeepWaitsRegistered(n.tasks.Ctx) })
	n.broker.Start()

	n.tasks.Go(n.follower.run)
	n.tasks.Go(n.probes.Run)
	n.tasks.Go(n.replicas.Run)
	n.tasks.Go(n.membership.ReportPositions)
	n.tasks.Go(n.membership.Rediscover)
	n.tasks.Go(n.membership.SeekRegion)
	n.tasks.Go(n.sentinel.Run)
}

// control starts the tasks that change the cluster.
func (n *Node) control() {
	n.controllers.start(&n.tasks)
	n.tasks.Go(n.commands.backup.Run)
	n.tasks.Go(n.everywhere.SyncPrefixes)
	n.tasks.Go(n.everywhere.KeepRegistered)
	n.tasks.Go(n.membership.CompleteChanges)
}
