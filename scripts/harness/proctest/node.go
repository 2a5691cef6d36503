package proctest

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"phonond/cluster/shared/atomicfile"
	"phonond/redisproto/resp"
)

// Node is a node of a cluster, running or not.
type Node struct {
	ID, Region            string
	RESP, Cluster, Gossip string // listen addresses for clients, peers and gossip
	HTTP                  string // the address for probes and metrics
	DataDir               string
	Program               string // the binary that Start runs; initially Options.Program

	host    Host
	name    string   // base name of the node's files, unique in the cluster
	cluster *Cluster // the cluster to which the node belongs
	process *Process // the node's most recent process; nil before the first start
	ready   *readyWatch
}

// assignHost sets the node's host and its initial addresses.
func (n *Node) assignHost() (err error) {
	if host := n.cluster.opts.Host; host != nil {
		n.host, err = host(n.ID, n.Region)
		if err != nil {
			return fmt.Errorf("create host for %s: %w", n.ID, err)
		}
	}
	if n.host.DataDir != "" {
		n.DataDir = n.host.DataDir
	}
	return n.assignAddrs()
}

// assignAddrs gives the node new addresses.
func (n *Node) assignAddrs() (err error) {
	n.cluster.mu.Lock()
	defer n.cluster.mu.Unlock()
	if n.host.Move != nil {
		n.HTTP = cmp.Or(n.host.HTTP, "127.0.0.1:8379") // a fixed port is safe: each host has its own loopback interface
		n.RESP, n.Cluster, n.Gossip, err = n.host.Move()
		return err
	}
	for _, p := range []*string{&n.RESP, &n.Cluster, &n.Gossip, &n.HTTP} {
		*p, err = FreeAddr()
		if err != nil {
			return err
		}
	}
	return nil
}

// ConfigFile returns the path of the node's configuration.
func (n *Node) ConfigFile() string { return filepath.Join(n.cluster.opts.Dir, n.name+".yaml") }

// LogFile returns the path of the file with the node's standard error.
func (n *Node) LogFile() string { return filepath.Join(n.cluster.opts.Dir, n.name+".log") }

// configure writes the node's configuration file.
func (n *Node) configure(regions string) error {
	return n.Configure(n.ID, n.Region, regions)
}

// Configure writes the node's configuration file with the given ID, region and YAML list of regions, so that a
// test can misconfigure it. An empty list stands for the cluster's.
func (n *Node) Configure(id, region, regions string) error {
	if regions == "" {
		regions = n.cluster.regions()
	}
	text := fmt.Sprintf(`node: %s
region: %s
data_dir: %q
regions:
%sresp:
  listen: %q
cluster:
  name: proctest
  listen: %q
gossip:
  listen: %q
%s`, id, region, n.DataDir, regions, n.RESP, n.Cluster, n.Gossip, n.cluster.opts.Config)
	// Write atomically: Cluster.Move rewrites the file while this node may be reading it.
	return atomicfile.Replace(n.ConfigFile(), []byte(text))
}

// Start starts the process. It does not wait until the node is ready: see [Node.Ready].
func (n *Node) Start(flags ...string) error {
	if n.Running() {
		return fmt.Errorf("node %s is already running", n.ID)
	}
	log, err := os.OpenFile(n.LogFile(), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	defer log.Close() // the child process has its own copy of the descriptor
	args := slices.Concat(n.host.Enter, []string{n.Program, "server", "--config", n.ConfigFile()},
		n.cluster.opts.Flags, n.host.Flags, flags)
	cmd := exec.Command(args[0], args[1:]...)
	n.ready = &readyWatch{seen: make(chan struct{})}
	cmd.Stdout, cmd.Stderr, cmd.Env = n.ready, log, environ(n.HTTP)
	n.process, err = StartProcess(cmd)
	return err
}

// Duplicate prepares a second process with this node's ID and data directory, and with new addresses if moved
// is set. The duplicate is not part of the cluster, so the caller must stop it.
func (n *Node) Duplicate(moved bool) (*Node, error) {
	twin := *n
	twin.process = nil
	twin.name = n.ID + "-twin"
	if moved {
		if err := twin.assignAddrs(); err != nil {
			return nil, err
		}
	}
	regions := strings.ReplaceAll(n.cluster.regions(), n.Cluster, twin.Cluster)
	return &twin, twin.configure(regions)
}

// Running reports whether the process exists.
func (n *Node) Running() bool {
	if n.process == nil {
		return false
	}
	select {
	case <-n.process.Done():
		return false
	default:
		return true
	}
}

// Pid returns the ID of the node's most recent process.
func (n *Node) Pid() int { return n.process.Pid() }

// errExited is returned if a process exits before it is ready.
var errExited = errors.New("process exited")

// Ready waits until the node reports that every group has a leader.
func (n *Node) Ready(ctx context.Context) error {
	select {
	case <-n.ready.seen:
		return nil
	case <-n.process.Done():
		return fmt.Errorf("node %s: %w with code %d", n.ID, errExited, n.process.Code())
	case <-ctx.Done():
		return fmt.Errorf("node %s is not ready: %w", n.ID, ctx.Err())
	}
}

// Signal sends a signal to the node's most recent process.
func (n *Node) Signal(s os.Signal) error { return n.process.Signal(s) }

// Addr returns the node's client address. Unlike the field RESP, it is safe for use concurrently with
// [Cluster.Move].
func (n *Node) Addr() string {
	n.cluster.mu.Lock()
	defer n.cluster.mu.Unlock()
	return n.RESP
}

// Dial connects to the node's client port, and authenticates with the cluster's password. It is safe for use
// concurrently with [Cluster.Move].
func (n *Node) Dial() (*Conn, error) {
	return DialTLS(n.Addr(), n.cluster.opts.Password, n.cluster.opts.TLS)
}

// Call sends one command over a new connection. See [Conn.Must].
func (n *Node) Call(args ...string) (resp.Value, error) {
	c, err := n.Dial()
	if err != nil {
		return resp.Value{}, err
	}
	defer c.Close()
	return c.Must(args...)
}

// Kill kills the process with SIGKILL. It does nothing if the node does not run.
func (n *Node) Kill() error {
	if !n.Running() {
		return nil
	}
	return n.process.Kill()
}

// Terminate sends SIGTERM, and waits for the process to exit. It returns the exit code and the time taken.
func (n *Node) Terminate(ctx context.Context) (code int, took time.Duration, err error) {
	start := time.Now()
	if err := n.process.Terminate(); err != nil {
		return 0, 0, fmt.Errorf("terminate %s: %w", n.ID, err)
	}
	code, err = n.Exit(ctx)
	return code, time.Since(start), err
}

// Exit waits for the process to exit, and returns its exit code.
func (n *Node) Exit(ctx context.Context) (code int, err error) {
	select {
	case <-n.process.Done():
		return n.process.Code(), nil
	case <-ctx.Done():
		return 0, fmt.Errorf("node %s is still running: %w", n.ID, ctx.Err())
	}
}

// Log returns everything that the node has written to standard error since its first start.
func (n *Node) Log() string {
	b, err := os.ReadFile(n.LogFile())
	switch {
	case errors.Is(err, os.ErrNotExist):
		return "" // the node was never started
	case err != nil:
		return err.Error()
	}
	return string(b)
}

// readyWatch scans a process's standard output for the line "ready".
type readyWatch struct {
	mu   sync.Mutex
	line []byte
	seen chan struct{}
	said bool
}

func (w *readyWatch) Write(b []byte) (int, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, c := range b {
		if c != '\n' {
			w.line = append(w.line, c)
			continue
		}
		if bytes.Equal(w.line, []byte("ready")) && !w.said {
			w.said = true
			close(w.seen)
		}
		w.line = w.line[:0]
	}
	return len(b), nil
}

// StartAndWait starts the process, and waits until the node is ready.
func (n *Node) StartAndWait(ctx context.Context) error {
	if err := n.Start(); err != nil {
		return err
	}
	return n.Ready(ctx)
}

// Fill stores the given number of keys through the node. pair(i) returns the name and value of key i.
func (n *Node) Fill(keys int, pair func(i int) (name, value string)) error {
	c, err := n.Dial()
	if err != nil {
		return err
	}
	defer c.Close()
	return c.Bulk(keys, func(i int) []string {
		name, value := pair(i)
		return []string{"SET", name, value}
	})
}

// Snapshots returns the state files of the node's snapshots of the groups that match a glob pattern.
func (n *Node) Snapshots(groups string) []string {
	files, _ := filepath.Glob(filepath.Join(n.DataDir, "groups", groups, "snapshots", "*", "state.bin"))
	return files
}

// Recover makes one attempt to recover a group from what is left of it. It returns the time after which the group may
// have lost writes, or the zero time if it has a leader, as after an attempt that has timed out but succeeded.
func (n *Node) Recover(group string) (since time.Time, _ error) {
	if g, err := n.Group(group); err == nil && g.Leader != "" {
		return since, nil
	}
	remains, err := n.Call("PHONON.RECOVER", group)
	if err != nil {
		return since, err
	}
	_, err = n.Call("PHONON.RECOVER", group, "FROM", remains.Field("from").Str)
	return time.UnixMilli(remains.Field("wall").Int), err
}
