// Package gossip finds out which nodes are alive, and their regions and addresses, with the library
// memberlist. Each node has one [Gossip]. The results only help to find nodes: they never remove a
// voter, start an election, or end a lock, session or reference. The system group decides who belongs
// to the cluster.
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
)

// ErrStopped is returned after Stop or Leave.
var ErrStopped = errors.New("gossip: stopped")

// updateTimeout is how long Update waits until the change was sent.
const updateTimeout = 5 * time.Second

// Gossip takes part in the cluster's gossip for this node.
type Gossip struct {
	cfg           Config
	conflictDelay time.Duration // how long a conflict must last
	table         *table
	list          *memberlist.Memberlist
	keys          *memberlist.Keyring // nil without encryption

	ctx    context.Context // ends with Stop
	cancel context.CancelFunc
	work   sync.WaitGroup

	// lock is a lock: whoever has put a token in may use the fields below. It is not a mutex, because Update and Leave wait for
	// other nodes meanwhile, and simulated time stands still while a goroutine waits for a mutex.
	lock    chan struct{}
	self    Member
	left    bool
	stopped bool
}

// Start opens gossip and looks for the other nodes in the background. Stop shuts cfg.Transport down;
// Start does so if it fails.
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
		return nil, fmt.Errorf("gossip: this node is %w", err)
	}
	g := &Gossip{cfg: cfg, conflictDelay: conflictLAN, table: newTable(), self: cfg.Self, lock: make(chan struct{}, 1)}
	if cfg.WAN {
		g.conflictDelay = conflictWAN
	}
	g.table.setMeta(meta)
	conf, err := cfg.memberlist(g.table, newLogger(cfg.Log))
	if err != nil {
		return nil, err
	}
	if g.list, err = memberlist.Create(conf); err != nil {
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

// Update announces a changed version of this node, or changed addresses other than that for gossip. Id,
// region and incarnation cannot change. It may take some seconds.
func (g *Gossip) Update(self Member) error {
	g.lock <- struct{}{}
	defer func() { <-g.lock }()
	if g.stopped || g.left {
		return ErrStopped
	}
	if self.ID != g.self.ID || self.Region != g.self.Region || self.Incarnation != g.self.Incarnation {
		return errors.New("gossip: a node cannot become another")
	}
	if err := g.announce(self, updateTimeout); err != nil {
		return err
	}
	g.self = self
	return nil
}

// SetKeys replaces the keys, as in [Config.Keys]. A node that has begun without keys cannot get any.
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
	for _, old := range g.keys.GetKeys() {
		if !slices.ContainsFunc(keys, func(key []byte) bool { return bytes.Equal(key, old) }) {
			if err := g.keys.RemoveKey(old); err != nil {
				return err
			}
		}
	}
	return nil
}

// announce announces this node's data.
func (g *Gossip) announce(self Member, timeout time.Duration) error {
	meta, err := encodeMeta(self)
	if err != nil {
		return fmt.Errorf("gossip: this node is %w", err)
	}
	g.table.setMeta(meta)
	if err := g.list.UpdateNode(timeout); err != nil {
		// The change is queued, so the next exchange of whole states sends it.
		g.cfg.Log.Debug("gossip: a change of this node was not sent in time", "err", err)
	}
	return nil
}

// Leave announces that this node stops, so that the others need not find out that it is down. They go on looking for it. Leave
// waits up to timeout until that was sent. Stop has to be called afterwards.
func (g *Gossip) Leave(timeout time.Duration) error {
	g.lock <- struct{}{}
	defer func() { <-g.lock }()
	if g.stopped {
		return ErrStopped // memberlist would panic
	}
	g.left = true
	if err := g.list.Leave(timeout); err != nil {
		return fmt.Errorf("gossip: leave: %w", err)
	}
	return nil
}

// Stop ends gossip, and waits for its goroutines. The other nodes notice by themselves that this one is
// down, and go on looking for it.
func (g *Gossip) Stop() error {
	g.cancel()
	g.lock <- struct{}{}
	g.stopped = true
	err := g.list.Shutdown()
	<-g.lock
	g.work.Wait()
	return err
}

// notifyLoop calls OnChange. It has its own goroutine, because memberlist's callbacks hold locks.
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
