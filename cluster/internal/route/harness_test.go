package route

import (
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"log/slog"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"phonond/cluster/internal/group"
	"phonond/cluster/internal/group/groupapi"
	"phonond/cluster/internal/group/leadership"
	"phonond/cluster/internal/group/scripts"
	"phonond/cluster/internal/group/storage"
	"phonond/cluster/internal/peer/rpc"
	"phonond/cluster/internal/placement"
	"phonond/cluster/status"
	"phonond/cluster/test/simnet"
	"phonond/fsm"
	"phonond/redisproto/command"
	"phonond/redisproto/feature"
	"phonond/redisproto/resp"
	"phonond/scripts/harness/virtualtime"
)

// harness is a set of routers and single-replica groups on a simulated network.
type harness struct {
	t          testing.TB
	net        *simnet.Network
	nodes      map[string]*node
	leads      map[string]string // the node that holds each group
	table      atomic.Pointer[Table]
	level      atomic.Uint32 // the disk space level that every node reports
	memoryFull atomic.Bool   // whether all nodes are out of memory
	// featureLevel is that of the nodes that start afterwards.
	featureLevel int
	// wrap, if non-nil, wraps each dialed connection.
	wrap func(from string, c net.Conn) net.Conn
}

type node struct {
	*Router
	groups     map[string]*group.Group
	ln         net.Listener
	served     sync.WaitGroup
	generation atomic.Uint64 // the number of the last disaster recovery that the node reports for every group
}

const linkPort = 7379

var dataTable = fsm.DataCommands()

// bubble runs test in virtual time with the groups east and west. Node e holds east, node w holds west, and
// node x holds neither.
func bubble(t *testing.T, test func(r *harness)) {
	t.Helper()
	virtualtime.Test(t, func(t *testing.T) {
		r := newHarness(t)
		defer time.Sleep(5 * time.Minute) // lets raft's last timers fire
		defer r.close()
		test(r)
	})
}

func newHarness(t testing.TB) *harness {
	r := &harness{t: t, net: simnet.New(), nodes: map[string]*node{}, leads: map[string]string{"east": "e", "west": "w"}}
	r.featureLevel = feature.Highest
	table, err := NewTable(1, ranges("east", "west"), nil, nil)
	if err != nil {
		t.Fatal(err)
	}
	r.table.Store(table)
	return r
}

func ranges(regions ...string) []placement.Range { return placement.Slots(regions) }

func (r *harness) start(names ...string) {
	r.t.Helper()
	for _, name := range names {
		n := &node{groups: map[string]*group.Group{}}
		r.nodes[name] = n
		host := r.net.Host(name, "")
		for _, g := range []string{"east", "west"} {
			if r.leads[g] == name {
				n.groups[g] = r.group(host, g)
			}
		}
		ln, err := host.Listen(addr(name))
		if err != nil {
			r.t.Fatal(err)
		}
		n.ln = ln
		conf := r.config(name, n.groups)
		metadataOf(conf).generation = func(string) uint64 { return n.generation.Load() }
		n.Router = New(conf)
		n.served.Go(func() { n.peers.Serve(ln) })
	}
	for _, n := range r.nodes {
		for _, g := range n.groups {
			for !g.IsLeader() {
				time.Sleep(10 * time.Millisecond)
			}
		}
	}
}

func addr(name string) string { return fmt.Sprintf("%s:%d", name, linkPort) }

func (r *harness) config(name string, groups map[string]*group.Group) Config {
	peers := rpc.New(rpc.Config{
		Self: name, Commands: dataTable, Log: slog.New(slog.DiscardHandler), Replicas: localGroups(groups),
		Links: dialer(func(ctx context.Context, to string) (net.Conn, error) {
			c, err := r.net.Host(name, "").Dial(ctx, addr(to))
			if err == nil && r.wrap != nil {
				c = r.wrap(name, c)
			}
			return c, err
		}),
	})
	members := func(g string) []string { return []string{r.leads[g]} }
	return Config{
		Peers:  peers,
		Groups: localGroups(groups),
		Home:   "east",
		Table:  &r.table,
		Metadata: &fakeMetadata{
			leaderCandidates: members,
			voters:           members,
			generation:       func(string) uint64 { return 0 },
			level:            r.featureLevel,
		},
		Commands: dataTable,
		Scripts:  &fakeScripts{compile: oneLine{}.Compile, lockScript: func(_, _ string) string { return "" }},
		Timeout:  10 * time.Second,
	}
}

// group opens the only replica of a group.
func (r *harness) group(host *simnet.Host, name string) *group.Group {
	r.t.Helper()
	ln, err := host.Listen(host.Name() + ":0")
	if err != nil {
		r.t.Fatal(err)
	}
	id := host.Name()
	g, err := group.Open(group.Config{
		Name:    name,
		Node:    id,
		Storage: storage.Memory(),
		Stream:  soloStream{ln},
		Servers: []raft.Server{{ID: raft.ServerID(id), Address: raft.ServerAddress(id)}},
		Machine: fsm.Config{
			Group:     name,
			Seed:      [2]uint64{1, 2},
			Table:     dataTable,
			ParsePlan: func(string) (fsm.MigrationPlan, error) { return toWest{r.table.Load()}, nil },
		},
		Timing: group.DefaultTiming(),
		Limits: group.DefaultLimits(),
		Log:    slog.New(slog.DiscardHandler),
		Clocks: leadership.Clocks{WallTime: func(int64) int64 { return time.Now().UnixMilli() }},
		Space: func() status.Space {
			return status.Space{Level: status.SpaceLevel(r.level.Load()), Free: 7 << 20, Room: 6 << 20}
		},
		MemoryFull:   r.memoryFull.Load,
		FeatureLevel: func() int { return r.featureLevel },
		Scripts:      scripts.Host{Engine: oneLine{}, WrongGroup: func(c *command.Call) string { return r.table.Load().WrongGroup(name, c) }},
		Peers:        struct{ groupapi.Peers }{}, // enables ReadIndex; its methods are never called, since there are no other replicas
		Fatal:        func(err error) { r.t.Errorf("group %s: %v", name, err) },
	})
	if err != nil {
		r.t.Fatal(err)
	}
	return g
}

// soloStream is the stream layer of a group with one replica.
type soloStream struct{ net.Listener }

func (soloStream) Dial(raft.ServerAddress, time.Duration) (net.Conn, error) {
	return nil, net.ErrClosed
}

func (r *harness) close() {
	for _, n := range r.nodes {
		n.AbortDetached()
		n.peers.Close()
		n.ln.Close()
	}
	for _, n := range r.nodes {
		n.served.Wait()
		for _, g := range n.groups {
			if err := g.Close(); err != nil {
				r.t.Error(err)
			}
		}
	}
}

// The frame kinds that fake nodes need, from package rpc.
const frameWrite, frameReply, framePing = 1, 3, 5

func okReply(replies ...resp.Value) []byte {
	return rpc.Reply{Result: groupapi.Result{Replies: replies}}.Append(nil)
}
func errReply(err error) []byte { return rpc.Reply{Result: groupapi.Result{Err: err}}.Append(nil) }

// fakeNode starts a scripted node. answer returns the reply payload for a frame, or nil for no reply; ok false
// breaks the connection.
func (r *harness) fakeNode(name string, answer func(kind byte) (payload []byte, ok bool)) {
	r.t.Helper()
	r.fakeNodeWithInput(name, func(kind byte, _ []byte) ([]byte, bool) { return answer(kind) })
}

// fakeNodeWithInput is like fakeNode, but answer also gets the payload of each frame.
func (r *harness) fakeNodeWithInput(name string, answer func(kind byte, input []byte) (payload []byte, ok bool)) {
	r.t.Helper()
	ln, err := r.net.Host(name, "").Listen(addr(name))
	if err != nil {
		r.t.Fatal(err)
	}
	n := &node{ln: ln, Router: New(r.config(name, nil))}
	r.nodes[name] = n
	n.served.Go(func() {
		for {
			c, err := ln.Accept()
			if err != nil {
				return
			}
			n.served.Go(func() {
				defer c.Close()
				for head := make([]byte, 13); ; { // frame header: length, kind, id
					if _, err := io.ReadFull(c, head); err != nil {
						return
					}
					input := make([]byte, binary.BigEndian.Uint32(head)-9)
					io.ReadFull(c, input)
					if head[4] == framePing && head[3] > 9 {
						continue // the greeting
					}
					payload, ok := answer(head[4], input)
					if !ok {
						return
					}
					if payload != nil {
						binary.BigEndian.PutUint32(head, uint32(9+len(payload)))
						head[4] = frameReply
						c.Write(slices.Concat(head, payload))
					}
				}
			})
		}
	})
}

// do executes one command through a node's router.
func (n *node) do(args ...string) resp.Value { return n.Do(context.Background(), calls(args))[0] }

func calls(all ...[]string) []command.Call {
	var list []command.Call
	for _, args := range all {
		list = append(list, dataTable.Call(args...))
	}
	return list
}

// keyIn returns the n-th generated key that region owns.
func (r *harness) keyIn(region string, n int) string {
	for i := 0; ; i++ {
		if key := fmt.Sprintf("key-%d", i); r.table.Load().Region([]byte(key)) == region {
			n--
			if n < 0 {
				return key
			}
		}
	}
}

// dialer provides links over which no other node is ever heard.
type dialer func(ctx context.Context, node string) (net.Conn, error)

func (d dialer) Dial(ctx context.Context, node string) (net.Conn, error) { return d(ctx, node) }
func (dialer) Down(string) bool                                          { return true }
