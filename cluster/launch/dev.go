package launch

import (
	"net"
	"sync"
	"time"

	"phonond/cluster/internal/group/storage"
	"phonond/cluster/internal/node"
	"phonond/cluster/internal/peer/transport"
)

// DevNode and DevConfig have the methods and fields of cluster.Node and cluster.Config.
type (
	DevNode   = node.Node
	DevConfig = node.Config
)

// StartDev starts a node. disk, unless nil, holds its replicas. delay, unless nil, returns the one-way latency to an
// address. sentinel, unless nil, is the listener at the node's Sentinel address.
func StartDev(
	cfg DevConfig, disk *MemoryDisk, delay func(addr string) time.Duration, sentinel net.Listener,
) (*DevNode, error) {
	cfg.Dev = true
	if disk != nil {
		cfg.Hooks.Storage = disk.open
	}
	cfg.Network = transport.TCP()
	if delay != nil {
		cfg.Network = transport.Delay(cfg.Network, delay)
	}
	if sentinel != nil {
		cfg.Network = preopened{Network: cfg.Network, listener: sentinel}
	}
	return node.Start(cfg)
}

// preopened is a network with one listener that is open already.
type preopened struct {
	transport.Network
	listener net.Listener
}

func (p preopened) Listen(addr string) (net.Listener, error) {
	if addr == p.listener.Addr().String() {
		return p.listener, nil
	}
	return p.Network.Listen(addr)
}

// MemoryDisk stands in for a node's disk. It outlives the node, because a Raft member must not forget its log or its
// votes at a restart. The zero value is empty.
type MemoryDisk struct {
	mu       sync.Mutex
	replicas map[string]*storage.Storage
}

func (d *MemoryDisk) open(replica string) (*storage.Storage, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.replicas == nil {
		d.replicas = map[string]*storage.Storage{}
	}
	if d.replicas[replica] == nil {
		d.replicas[replica] = storage.Memory()
	}
	return d.replicas[replica], nil
}
