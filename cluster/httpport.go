package cluster

import (
	"time"

	"phonond/cluster/admin/backup"
	"phonond/cluster/config"
	"phonond/cluster/console"
	"phonond/cluster/console/httpserver"
	"phonond/cluster/metrics"
	"phonond/cluster/mirror"
	"phonond/cluster/storage"
	"phonond/redisproto"
)

// openHTTP opens the port for probes and metrics. A node works without it, so a port that is taken does not stop the node.
func (n *Node) openHTTP() {
	conf := n.cfg.Config
	if conf.HTTP.Listen == config.Off {
		return
	}
	ln, err := n.cfg.Network.Listen(conf.HTTP.Listen)
	if err != nil {
		n.log.Error("there are no probes and metrics: choose another address for http.listen, or off", "error", err)
		return
	}
	n.console = console.New(n.dialInside)
	n.web = httpserver.New(httpserver.Config{TLS: n.clientTLS(), Alive: n.Alive, Serves: n.probes.Serving, Ready: n.ReadyNow, Metrics: n.metrics.Handler(n.log), Console: n.console, Log: n.log,
		NeedsCertificate: func() bool { c := n.certified.Load().Clients; return c != nil && c.ClientCAs != nil },
		HasPassword:      n.resp.HasPassword, Login: n.resp.Authenticate, Allowed: n.resp.MayRun,
	})
	n.tasks.Go(func() {
		if err := n.web.Serve(ln); err != nil {
			n.log.Error("the port for probes and metrics is closed", "error", err)
		}
	})
}

// source returns what this node tells about itself.
func (n *Node) source() metrics.Source {
	return metrics.Source{
		Node: n.self.ID, Region: n.self.Region, Version: n.cfg.Version,
		Serves:    func() error { return n.probes.Serving(n.ctx, "") },
		Ready:     func() error { return n.ReadyNow(n.ctx, "") },
		Closed:    n.restoring.Err,
		Restoring: func() bool { s := n.state.Load(); return s != nil && backup.Active(s.Settings) },
		Server:    func() *redisproto.Server { return n.resp },
		Groups:    n.groupsHere,
		Mirrors: func() []mirror.Status {
			if n.isRunning() && n.replicas.Mirror != nil {
				return n.replicas.Mirror.Status()
			}
			return nil
		},
		Disk:         func() (storage.Space, bool) { return n.disk.Space(), n.disk.Enabled() },
		Memory:       func() (used, limit int64) { return n.memory.Used().Heap, n.memory.Limit.Load() },
		MemoryFull:   n.memory.Full,
		Certificates: func() map[string]time.Time { return n.certified.Load().Expiry() },
		Backup:       func() time.Time { return backup.Last(n.state.Load()) },
		Clocks:       n.clock.Clocks.Comparison,
		NearReads:    n.near.Answered, ReadsEverywhere: n.near.AnsweredLatest,
		FencingRejects: n.fencing.Load, MessagesLost: n.broker.Lost.Load, EventsDropped: n.broker.Dropped.Load,
	}
}
