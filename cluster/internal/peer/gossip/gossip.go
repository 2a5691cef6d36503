// Package gossip discovers nodes' liveness, regions and addresses, using hashicorp/memberlist. Package
// membership runs one [Gossip] per node. The results are only hints for finding nodes: they never remove a
// voter, start an election, or release a lock, session or reference. Cluster membership is decided by the
// system group.
//
// Gossip uses the messages of hashicorp/memberlist, encrypted with the first of the configured gossip keys. A member is
// named "ID@INCARNATION", where the incarnation, the node's count of its starts, is in hex. Its metadata, at most 512
// bytes, is "version u8" (1), "flags u8" (1: leaving for good), "incarnation u64", and five strings with u8 lengths:
// id, region, cluster address, RESP address and program version.
package gossip

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/memberlist"

	"phonond/cluster/internal/tasks"
)

// ErrStopped is returned after Stop or Leave.
var ErrStopped = errors.New("gossip: stopped")

// Gossip is this node's participant in the gossip protocol.
type Gossip struct {
	cfg           Config
	conflictDelay time.Duration // how long two processes must claim one node ID before that is reported
	table         *table
	list          *memberlist.Memberlist
	keys          *memberlist.Keyring // nil without encryption

	ctx    context.Context // cancelled by Stop
	cancel context.CancelFunc
	work   sync.WaitGroup

	mu      tasks.Mutex // guards the fields below; Leave holds it while waiting for other nodes
	left    bool
	stopped bool
}

// Start starts gossip and joins the other nodes in the background. It takes ownership of cfg.Transport, which
// is shut down by Stop or if Start fails.
func Start(cfg Config) (*Gossip, error) {
	g, err := start(cfg.withDefaults())
	if err != nil && cfg.Transport != nil {
		_ = cfg.Transport.Shutdown()
	}
	return g, err
}

func start(cfg Config) (*Gossip, error) {
	if err := cfg.check(); err != nil {
		return nil, err
	}
	meta, err := encodeMeta(cfg.Self)
	if err != nil {
		return nil, fmt.Errorf("gossip: local node: %w", err)
	}

	g := &Gossip{cfg: cfg, conflictDelay: conflictLAN, table: newTable()}
	if cfg.WAN {
		g.conflictDelay = conflictWAN
	}
	g.table.meta = meta
	conf, err := cfg.memberlist(g.table, newLogger(cfg.Log))
	if err != nil {
		return nil, err
	}
	g.list, err = memberlist.Create(conf)
	if err != nil {
		_ = conf.Transport.Shutdown()
		return nil, fmt.Errorf("gossip: %w", err)
	}

	g.keys = conf.Keyring
	g.ctx, g.cancel = context.WithCancel(context.Background())
	g.work.Go(g.notifyLoop)
	g.work.Go(g.rejoinLoop)
	return g, nil
}

// Members returns all known nodes, dead or alive, including this one, sorted by id.
func (g *Gossip) Members() []Member { return g.table.members() }

// Addr returns this node's gossip address as other nodes see it. It is empty after Leave.
func (g *Gossip) Addr() string { return g.table.addrOf(g.cfg.Self) }

// SetKeys replaces the keys: see [Config.Keys]. It cannot enable encryption on a node that started without
// keys.
func (g *Gossip) SetKeys(keys [][]byte) error {
	if g.keys == nil || len(keys) == 0 {
		return ErrKeyRequired
	}
	for _, key := range keys {
		if err := g.keys.AddKey(key); err != nil {
			return fmt.Errorf("%w: %w", ErrKey, err)
		}
	}
	if err := g.keys.UseKey(keys[0]); err != nil {
		return err
	}
	for _, old := range slices.Clone(g.keys.GetKeys()) { // RemoveKey shifts the keyring's own slice
		if !slices.ContainsFunc(keys, func(key []byte) bool { return bytes.Equal(key, old) }) {
			if err := g.keys.RemoveKey(old); err != nil {
				return err
			}
		}
	}
	return nil
}

// Leave announces that this node is stopping, so that the others need not wait for failure detection. They keep
// trying to rejoin it. Leave waits up to timeout for the announcement to be sent. Stop must be called
// afterwards.
func (g *Gossip) Leave(timeout time.Duration) error {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.stopped {
		return ErrStopped // memberlist would panic
	}
	g.left = true
	if err := g.list.Leave(timeout); err != nil {
		return fmt.Errorf("gossip: leave: %w", err)
	}
	return nil
}

// Stop shuts gossip down and waits for its goroutines. Unless Leave was called, the other nodes find out
// through failure detection. They keep trying to rejoin this node.
func (g *Gossip) Stop() error {
	g.cancel()
	g.mu.Lock()
	g.stopped = true
	err := g.list.Shutdown()
	g.mu.Unlock()
	g.work.Wait()
	return err
}

// notifyLoop calls OnChange. It runs on its own goroutine, because memberlist holds locks during its callbacks.
func (g *Gossip) notifyLoop() {
	for {
		select {
		case <-g.table.signal:
			if g.cfg.OnChange != nil {
				g.cfg.OnChange(g.table.members())
			}
		case <-g.ctx.Done():
			return
		}
	}
}
