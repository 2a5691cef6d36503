package cluster

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"phonond/cluster/admin/backup"
	"phonond/cluster/clocksync"
	"phonond/cluster/gossip"
	"phonond/cluster/health"
	"phonond/cluster/history"
	"phonond/cluster/membership"
	"phonond/cluster/metrics"
	"phonond/cluster/mirrortoredis"
	"phonond/cluster/replicamanager"
	"phonond/cluster/route"
	"phonond/cluster/rpc"
	"phonond/cluster/scripting"
	"phonond/cluster/status"
	"phonond/cluster/storage"
	"phonond/cluster/transport"
	"phonond/fsm"
	"phonond/fsm/system"
	"phonond/redisproto"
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
	if cfg.Settle == 0 {
		cfg.Settle = 30 * time.Second
	}
	n := &Node{cfg: cfg, log: cfg.Log, started: time.Now(), failed: make(chan error, 1)}
	n.restoreGate = backup.NewGate()
	n.memory.Measure = cfg.Memory
	n.memory.Limit.Store(int64(cfg.Config.MaxMemory))
	n.scripts = scripting.New(cfg.Config.Scripts, n.log, func(user string, args [][]byte) (allowed, known bool) { return n.resp.MayCall(user, args) }, n.refreshState)
	n.ctx, n.cancel = context.WithCancel(context.Background())
	n.tasks.Ctx = n.ctx
	defer func() {
		if err != nil {
			n.Kill()
		}
	}()
	if err := n.loadMirrorTarget(); err != nil {
		return nil, err
	}
	var mirrorTLS *tls.Config
	if n.mirrorTarget != nil {
		mirrorTLS = n.mirrorTarget.TLS
	}
	n.tlsConfigs.Store(health.NewTLSConfigs(cfg.Config, cfg.ClusterTLS, cfg.ClientTLS, mirrorTLS))
	if err := n.openData(); err != nil {
		return nil, err
	}
	n.openPeers()
	source := n.metricsSource()
	n.metrics = metrics.New(source)
	n.sampler = history.NewSampler(history.Source{
		Server: func() *redisproto.Server { return n.resp }, Groups: n.localGroups, Memory: func() int64 { return n.memory.Used().Heap }, Mirrors: source.Mirrors, Unreachable: n.unreachableNodes,
		TracksRecords: source.TracksRecords,
	}, n.cfg.Uptime)
	n.archive.Fetch = func(after int64) map[string]history.History {
		if !n.isRunning() { // the other nodes are not known yet
			return nil
		}
		return rpc.CallAllJSON[history.History](n.peers, "history", after)
	}
	n.audit.Log, n.audit.History = n.log, &n.sampler.Recorder
	n.wireServices()
	if n.disk.Space().Level == status.SpaceFull {
		if err := n.openResp(); err != nil {
			return nil, err
		}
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

// loadMirrorTarget reads the configuration of this region's mirror, if there is one.
func (n *Node) loadMirrorTarget() error {
	m, tls, err := n.cfg.Config.OwnMirror()
	if m == nil || err != nil {
		return err
	}
	n.mirrorTarget = &mirrortoredis.Target{
		Addresses: m.Addresses, Username: m.Username, Password: string(m.Password), TLS: tls,
		Databases: m.Databases, Include: m.Include, Exclude: m.Exclude, Prefix: m.Prefix, RateLimit: m.RateLimit,
	}
	return nil
}

// openData locks the data directory, and loads the node's identity and address book.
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
		ID: id.Node, Region: id.Region, Identity: id.Mark, Incarnation: id.Incarnation, Version: n.cfg.Version,
		ClusterAddr: conf.ClusterAddr(), RESPAddr: conf.RESPAddr(), GossipAddr: conf.GossipAddr(),
	}
	n.book, err = gossip.OpenAddressBook(filepath.Join(conf.DataDir, "nodes.json"), n.log)
	if errors.Is(err, gossip.ErrInvalidAddressBook) {
		return fmt.Errorf("%w: delete the file; the node will then find its peers from its configuration", err)
	}
	if err != nil {
		return err
	}
	return n.openMembership(id)
}

func (n *Node) openMembership(id membership.Identity) error {
	n.clock = &clocksync.Monitor{
		Clocks: clocksync.New(n.self.ID, n.cfg.Uptime), Tasks: &n.tasks, Log: n.log, Wall: n.cfg.Wall, Uptime: n.cfg.Uptime,
		GroupTimes: n.groupTimes, SetTime: n.setTime, CanSetTime: func() error { return n.survey.CheckCommand(fsm.SetTime) },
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
		Self: n.me, Running: n.isRunning, Groups: n.localGroups,
		Clock: n.clock.Local, DiskFull: func() bool { return n.disk.Space().Level == status.SpaceFull },
	}
	n.replicas = replicamanager.NewManager(replicamanager.Config{
		Settings: n.cfg.Config, Log: n.log, Fatal: n.cfg.Fatal, Uptime: n.cfg.Uptime, Tasks: &n.tasks, State: &n.state, Survey: &n.survey,
		Membership: n.membership, OpenStorage: n.cfg.Storage, OpenGroup: n.openGroup, OnRetire: n.probes.Reset,
	}, id)
	return err
}

// openPorts records this start in the identity file, and opens the ports that are not open yet.
func (n *Node) openPorts() error {
	steps := []func() error{func() error { return n.replicas.RecordStart(n.self.Incarnation) }}
	if n.resp == nil {
		steps = append(steps, n.openResp)
	}
	steps = append(steps, n.openMux) // must follow openResp, which loads the initial ACL users that the peer handshake needs
	if membership.InCluster(n.cfg.Config.DataDir) {
		steps = append(steps, n.openGossip)
	}
	for _, step := range steps {
		if err := step(); err != nil {
			return err
		}
	}
	n.portsOpen.Store(true)
	n.serveStartup(n.mux)
	n.tasks.Go(func() { n.disk.Run(n.ctx) })
	n.tasks.Go(n.watchCertificates)
	n.tasks.Go(func() { n.sampler.Run(n.ctx) })
	n.tasks.Go(func() { n.sampler.Watch(n.ctx) })
	n.tasks.Go(func() { n.archive.Run(n.ctx) })
	n.tasks.Go(func() { n.audit.Run(n.ctx) })
	return nil
}

// finishStart joins the cluster, unless err reports that an earlier step failed. Any failure is fatal.
func (n *Node) finishStart(err error) {
	if err == nil {
		err = n.findAndJoin()
	}
	if err != nil && n.ctx.Err() == nil {
		n.failed <- err
		n.cfg.Fatal(err)
	}
}

func (n *Node) findAndJoin() error {
	g, id, err := n.membership.Find(n.ctx)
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
	if n.gossip == nil { // gossip starts only now, because it advertises the incarnation (start count), which joining may raise
		if err := n.openGossip(); err != nil {
			return err
		}
	}
	n.mux.SetCluster(id)
	n.membership.Enter(g)
	if err := n.setState(state); err != nil {
		return err
	}
	if err := n.replicas.Open(g, n.mirrorTarget, &n.table); err != nil {
		return err
	}
	n.run(n.newRouter())
	return nil
}

// adoptIncarnation raises this node's incarnation (start count) to the value in the cluster metadata. An empty
// data directory counts from 1 again, and peers prefer the addresses with the highest count, so they would
// otherwise keep using the node's old addresses.
func (n *Node) adoptIncarnation(g *membership.Genesis) error {
	member := g.State.Node(n.self.ID)
	if member.Incarnation <= n.me().Incarnation {
		return nil
	}
	if err := n.replicas.RecordStart(member.Incarnation); err != nil {
		return err
	}
	n.incarnation.Store(member.Incarnation)
	return nil
}

// run starts serving clients and peers, and starts the background tasks.
func (n *Node) run(r *route.Router) {
	n.following.Lock()
	n.replicas.RetireOutdated(n.state.Load()) // never serve from replicas left over from before their group was recovered
	n.router.Store(r)
	n.following.Unlock()
	links := n.mux.Handle(transport.Link, "")
	n.tasks.Go(func() { n.peers.Serve(links) })
	n.broker.Start()
	for _, task := range []func(){
		n.followSystem, n.clock.Run, n.probes.Run, n.replicas.Run, n.migrator.Run, n.backup.Run, n.localReads.SyncPrefixes, n.localReads.KeepRegistered,
		n.membership.ReportPositions, n.membership.Rediscover, n.membership.CompleteChanges,
		n.runLeader, n.runRepair, n.sentinel.Run,
	} {
		n.tasks.Go(task)
	}
}
