package main

import (
	"context"
	"fmt"
	"io"
	"net"
	"time"

	"phonond/cluster/config"
	"phonond/cluster/launch"
	"phonond/cmd/release"
)

// nodeState is the state of a devNode, as the "nodes" command prints it.
type nodeState string

const (
	nodeStarting nodeState = "starting" // the node has not reached the leader of every group yet
	nodeRunning  nodeState = "running"
	nodeStopped  nodeState = "stopped"
	nodeKilled   nodeState = "killed"
	nodeRemoved  nodeState = "removed" // the node has left the cluster and cannot be restarted
)

// devNode is a node of "phonond dev", across its restarts.
type devNode struct {
	conf   *config.Config
	state  nodeState
	node   *launch.DevNode    // nil while the node is down
	cancel context.CancelFunc // cancels nodeEvent.running
	disk   *launch.MemoryDisk // nil with --dir
}

// nodeEvent reports that a node has become ready, or has hit a fatal error.
type nodeEvent struct {
	node    *devNode
	running context.Context // cancelled once the node has been stopped; the event must then be ignored
	err     error           // nil if the node is ready
}

// port returns the node's port for clients.
func (n *devNode) port() string {
	_, port, _ := net.SplitHostPort(n.conf.RESP.Listen)
	return port
}

// start starts a node that is down. It returns once the ports are open; d.events reports the outcome.
func (d *devCluster) start(ctx context.Context, n *devNode) (err error) {
	sentinel := d.listenSentinel(n)
	defer func() {
		if err != nil && sentinel != nil {
			sentinel.Close()
		}
	}()
	if err := n.conf.Validate(); err != nil {
		return err
	}

	running, cancel := context.WithCancel(ctx)
	var log io.Writer = d.stderr
	if !d.verbose {
		log = quietLog{running: running, Writer: log}
	}
	report := func(err error) {
		select {
		case d.events <- nodeEvent{node: n, running: running, err: err}:
		case <-running.Done():
		}
	}
	cfg := launch.DevConfig{
		Config:         n.conf,
		Version:        release.Version(version),
		Log:            logger(n.conf.Log, log),
		LogLevel:       &logLevel,
		NodesInProcess: d.size,
		// Report in a goroutine: the node must not block while a stdin command is being executed.
		Fatal: func(err error) { go report(err) },

		DroppedLogLines: d.stderr.Dropped,
	}
	node, err := launch.StartDev(cfg, n.disk, d.delayFrom(n.conf), sentinel)
	if err != nil {
		cancel()
		return err
	}

	n.node = node
	n.state = nodeStarting
	n.cancel = cancel
	go func() { report(node.Ready(running)) }()
	return nil
}

// delayFrom returns the one-way latency from a node to each address, or nil without --latency.
func (d *devCluster) delayFrom(conf *config.Config) func(addr string) time.Duration {
	if len(d.latency) == 0 {
		return nil
	}
	regionOf := map[string]string{}
	for _, r := range conf.Regions {
		for _, addr := range r.Hosts {
			regionOf[addr] = r.Name
		}
	}
	return func(addr string) time.Duration { return d.latency[[2]string{conf.Region, regionOf[addr]}] / 2 }
}

// listenSentinel opens a node's Sentinel port, or else turns it off and returns nil. Most users do not need it, and it
// may be taken by a Redis Sentinel or, if it is an ephemeral port, by any outgoing connection.
func (d *devCluster) listenSentinel(n *devNode) net.Listener {
	if n.conf.Sentinel.Listen == config.Off {
		return nil
	}
	ln, err := net.Listen("tcp", n.conf.Sentinel.Listen)
	if err == nil {
		return ln
	}
	fmt.Fprintf(d.stderr, "phonond dev: warning: node %s has no Sentinel port: %v\n", n.conf.Node, err)
	conf := *n.conf // a node's settings are never modified, not even after it has stopped
	conf.Sentinel.Listen = config.Off
	n.conf = &conf
	return nil
}

// stop takes the node down, if it is up: abruptly if state is nodeKilled, and gracefully otherwise.
func (n *devNode) stop(state nodeState) {
	if n.node == nil {
		return
	}
	n.cancel()
	if state == nodeKilled {
		n.node.Kill()
	} else {
		ctx, cancel := context.WithTimeout(context.Background(), stopTimeout)
		defer cancel()
		n.node.Stop(ctx)
	}
	n.node = nil
	n.state = state
}
