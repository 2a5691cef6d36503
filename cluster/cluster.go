package cluster

import (
	"context"
	"crypto/tls"
	"log/slog"
	"time"

	"phonond/cluster/config"
	"phonond/cluster/internal/node"
)

// Config configures a [Node].
type Config struct {
	Config  *config.Config // the settings; never modified
	Version string         // version of the phonond binary
	Log     *slog.Logger
	// LogLevel is the minimum level of Log, which CONFIG SET loglevel changes. If nil, that parameter has no
	// effect.
	LogLevel *slog.LevelVar
	// DroppedLogLines returns how many lines Log has lost, for the metrics. It may be nil. Log must never block.
	DroppedLogLines func() int64
	// Fatal is called on an unrecoverable error. It should exit the process.
	Fatal func(error)
	// CheckConfig rereads the configuration files, and returns an error if the node would not start with them.
	// It may be nil.
	CheckConfig func() error
	// LoadConfig returns the settings with which the node would restart. It may be nil.
	LoadConfig func() (*config.Config, error)

	// ClusterTLS and ClientTLS secure the cluster port and the client port. Nil means plaintext.
	ClusterTLS *tls.Config
	ClientTLS  *tls.Config
	GossipKeys [][]byte

	// Wall is the wall clock. Default: [time.Now].
	Wall func() time.Time
}

// Node is one process of the cluster.
type Node struct{ node *node.Node }

// Start starts a node and returns once its ports are open. The node then joins its cluster in the background,
// and replies LOADING to clients until it has. [Node.Ready] waits for that.
//
// If the disk is full, the ports only report that. Startup continues when space is freed.
func Start(cfg Config) (*Node, error) {
	n, err := node.Start(node.Config{
		Config:      cfg.Config,
		Version:     cfg.Version,
		Log:         cfg.Log,
		LogLevel:    cfg.LogLevel,
		Fatal:       cfg.Fatal,
		CheckConfig: cfg.CheckConfig,
		LoadConfig:  cfg.LoadConfig,
		ClusterTLS:  cfg.ClusterTLS,
		ClientTLS:   cfg.ClientTLS,
		GossipKeys:  cfg.GossipKeys,
		Wall:        cfg.Wall,

		DroppedLogLines: cfg.DroppedLogLines,
	})
	if err != nil {
		return nil, err
	}
	return &Node{node: n}, nil
}

// Ready blocks until this node can reach a leader of every group. If startup failed, it returns that error.
func (n *Node) Ready(ctx context.Context) error { return n.node.Ready(ctx) }

// Alive is the liveness check: it returns nil once the server has answered a PING, unless a replica is stuck. If the
// process is hung, it blocks; the caller is a watchdog.
func (n *Node) Alive() error { return n.node.Alive() }

// Renew loads the certificates, passwords and gossip keys of a reloaded configuration. Other settings and open
// connections are unaffected. If it returns an error, nothing has changed.
func (n *Node) Renew(conf *config.Config) error { return n.node.Renew(conf) }

// Retire makes the probes report that the node is stopping. The node keeps serving clients until [Node.Stop].
func (n *Node) Retire() { n.node.Retire() }

// Stop shuts the node down gracefully: it transfers leadership of its groups, finishes the commands in
// progress, and closes everything. It returns no later than when ctx is done. The node remains a member of the
// cluster.
func (n *Node) Stop(ctx context.Context) { n.node.Stop(ctx) }

// ID returns the node's id.
func (n *Node) ID() string { return n.node.ID() }

// RESPAddr returns the address that clients connect to.
func (n *Node) RESPAddr() string { return n.node.RESPAddr() }

// Clients returns how many clients are connected.
func (n *Node) Clients() int { return n.node.Clients() }

// MaxMemory returns the current value of max_memory in bytes, or 0 if there is no limit.
func (n *Node) MaxMemory() int64 { return n.node.MaxMemory() }

// WritingSnapshot reports whether a replica on this node is writing a snapshot, which keeps old values in memory.
func (n *Node) WritingSnapshot() bool { return n.node.WritingSnapshot() }

// CheckData returns a warning for each setting that has no effect because the cluster was bootstrapped with another
// value. It returns an error if the node would not start with its data directory, or with a new cluster's users.
func CheckData(conf *config.Config) (warnings []string, err error) { return node.CheckData(conf) }

// CheckNew is like [CheckData] for a node without a data directory.
func CheckNew(conf *config.Config) (warnings []string, err error) { return node.CheckNew(conf) }
