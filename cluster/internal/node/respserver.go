package node

import (
	"cmp"
	"fmt"
	"log/slog"

	"phonond/cluster/config"
	"phonond/cluster/internal/commands/info"
	"phonond/cluster/internal/commands/settings"
	"phonond/cluster/internal/control/health"
	"phonond/cluster/internal/control/membership"
	"phonond/cluster/internal/observe/httpserver"
	"phonond/fsm"
	"phonond/redisproto"
	"phonond/redisproto/acl"
	"phonond/redisproto/command"
	"phonond/redisproto/replybudget"
)

// maxCommand caps the size of a command regardless of resp.max_bulk, so that its request fits in a 64 MiB
// entry. raft-wal can write larger entries but cannot read them back.
const maxCommand = 63 << 20

// commandOverhead is the size allowed for a command in addition to its longest argument.
const commandOverhead = 64 << 10

// respSettings returns the part of the Redis server's configuration that needs no node.
func respSettings(conf *config.Config, log *slog.Logger) redisproto.Config {
	rc := redisproto.DefaultConfig()
	rc.Protected = conf.RESP.TLS.ClientCA == "" // a client certificate substitutes for a password
	// With resp.tls, a port lacks TLS only by choice: sentinel.tls.
	rc.PublicPlaintext = conf.RESP.PublicPlaintext || conf.RESP.TLS.Cert != ""
	rc.MaxClients, rc.ClientsLimit = health.MaxClients(conf, log)
	rc.IdleTimeout = conf.RESP.IdleTimeout
	rc.MaxOutput = int(conf.RESP.OutputBuffer)
	rc.MaxPubSubOutput = int(conf.RESP.PubsubBuffer)
	rc.MaxBulk = int(conf.RESP.MaxBulk)
	rc.MaxQuery = min(max(int(conf.RESP.QueryBuffer), rc.MaxBulk+commandOverhead), maxCommand)
	rc.MaxBuffers = int(conf.MaxBuffers())
	rc.BufferCeiling = int64(conf.MaxMemory) / 4
	rc.MaxKey = int(conf.RESP.MaxKey)
	rc.MaxTracked = conf.RESP.MaxTracked
	rc.WriteTimeout = conf.RESP.WriteTimeout
	rc.Debug = conf.RESP.Debug
	rc.CloseOnOutage = conf.RESP.CloseOnOutage
	rc.Databases = command.Databases
	rc.Mode = info.Mode(conf)
	rc.Version = conf.RESP.RedisVersion
	rc.Logger = log
	return rc
}

// setTrust applies the networks and the user of the trusted port, if the node has started with one.
func (n *Node) setTrust(server *redisproto.Server, conf *config.RESP) {
	if addr := n.cfg.Config.RESP.TrustedListen; addr != "" {
		server.SetTrust(redisproto.Trust{Networks: conf.TrustedNetworks.Prefixes(), User: conf.TrustedUser})
		n.log.Info("the trusted port needs no password", "address", addr, "networks", conf.TrustedNetworks,
			"trusted_user", conf.TrustedUser)
	}
}

// memoryScale returns the amount of memory, in bytes, of which the limits on subscriptions, transactions and scripts
// are fractions.
func (n *Node) memoryScale() int64 { return cmp.Or(n.MaxMemory(), redisproto.DefaultMemory) }

func (n *Node) newReplyBudget() *replybudget.Budget {
	if limits := n.cfg.Hooks.ReplyLimits; limits.Total != 0 {
		return replybudget.New(func() replybudget.Limits { return limits }, nil)
	}
	return replybudget.New(func() replybudget.Limits { return replybudget.LimitsFor(n.memory.Limit.Load()) }, n.memory)
}

// ReplyUsage returns the usage of the node's memory for replies.
func (n *Node) ReplyUsage() replybudget.Usage { return n.replies.Usage() }

// clientBuffers returns the bytes in the clients' buffers.
func (n *Node) clientBuffers() int64 {
	if server := n.late.server.Get(); server != nil {
		return server.ClientBuffers()
	}
	return 0
}

// respConfig returns the configuration of the Redis server.
func (n *Node) respConfig() redisproto.Config {
	conf := n.cfg.Config
	rc := respSettings(conf, n.log)
	rc.Audit = n.telemetry.audit.Record
	rc.Commands = n.commands.all(n.backend)
	rc.Settings = settings.Params{
		Config:    conf,
		Log:       n.log,
		LogLevel:  n.cfg.LogLevel,
		MaxMemory: &n.memory.Limit,
		Shared:    &n.shared,
		Cluster:   n.state,
	}.Settings()

	rc.Memory = n.memoryScale
	rc.Nodes = n.broker.Nodes
	rc.Replies = n.replies
	rc.SessionOf = fsm.SessionOf
	rc.AdoptSession = n.backend.adoptSession
	rc.AuthorizeSession = n.backend.authorizeSession
	rc.RenewSession = n.backend.renewSession
	rc.ReplicaRole = n.commands.info.ReplicaRole
	rc.ReportedTopics = n.commands.info.ReportedTopics
	rc.FilterLocks = fsm.FilterLocks
	rc.MemoryFull = n.backend.rejectsOOM
	rc.CheckFeatureLevel = n.backend.checkFeatureLevel
	rc.NewLocalReader = func() redisproto.LocalReader { return n.localReads.Begin() }
	rc.LogMessage = n.backend.logMessage
	rc.FlushMessages = n.backend.broker.Flush
	rc.ReadLatest = n.localReads.ReadLatest
	if conf.Sentinel.Replicas {
		rc.Master = n.sentinel.Master
	}
	return rc
}

// openClientPorts opens the client ports and the HTTP port.
func (n *Node) openClientPorts() error {
	server, err := redisproto.New(n.respConfig(), n.backend)
	if err != nil {
		return err
	}
	server.SetNode(membership.ClientIDPrefix(nil, n.ID()), n.started)
	server.SetPasswords(n.cfg.Config.RESP.Passwords())
	n.setTrust(server, &n.cfg.Config.RESP)
	if err := n.loadUsers(server); err != nil {
		return err
	}

	if err := n.clients.open(server, &n.cfg.Config.RESP, n.credentials.clientTLS()); err != nil {
		return err
	}
	if err := n.clients.checkTrusted(&n.cfg.Config.RESP); err != nil {
		return err
	}
	n.clients.openHTTP(n.cfg.Config.HTTP.Listen, httpserver.Config{
		TLS:              n.credentials.clientTLS(),
		Alive:            n.Alive,
		Probes:           n.probes,
		Accounts:         server,
		Metrics:          n.telemetry.metrics.Handler(n.log),
		Members:          n.membership,
		NeedsCertificate: n.credentials.needsClientCertificate(),
		PublicPlaintext:  n.cfg.Config.RESP.PublicPlaintext,
		Log:              n.log,
	})
	return n.clients.openSentinel(n.sentinel, &n.cfg.Config.Sentinel, n.credentials.clientTLS())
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
	n.late.users.Set(users)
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
