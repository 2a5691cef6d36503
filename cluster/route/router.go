// Package route decides which group owns the keys of a command, and gets the command there: to the
// replica on this node if that is leader, else over a link to the leader's node. While a group
// elects a leader, requests wait. When an attempt fails, the request is sent again with the same
// id. So a client sees a pause instead of an error, and nothing is applied twice. Clients are never
// redirected to another node. Package cluster owns the router of a node.
package route

import (
	"context"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"phonond/cluster/rpc"
	"phonond/cluster/session"
	"phonond/fsm"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// Config is the configuration of a router.
type Config struct {
	Peers *rpc.Peers
	Home  string // the group for commands without a key if keys are spread over the regions
	// Table returns the current slot table. It must not block.
	Table func() *Table
	// Regions returns the names of the region groups, in order.
	Regions func() []string
	// Generation returns the first number of a replica of the present life of a group, see system.Group.RecoveryGen.
	Generation func(group string) uint64
	// Replicas returns the nodes with a replica of a group, voters first.
	Replicas func(group string) []string
	// Voters returns the nodes whose majority elects the leader of a group.
	Voters   func(group string) []string
	Commands *fsm.Table // the commands of region groups
	// Compile returns an error reply for a script with a syntax error, else an empty value.
	Compile func(sha, text string) resp.Value
	// LockScript returns the known lock script that does the same as a script, "" if there is none.
	LockScript func(sha, text string) string
	// MayWait, if not nil, reports whether a write may have to wait for an intent: see package cluster/localread/everywhere.
	MayWait func(c command.Call) bool
	// Timeout is how long a request is retried. Default 10 s.
	Timeout time.Duration
}

// Router routes the commands of one node.
type Router struct {
	// Sessions are those of this node's clients. They are set before clients are served.
	Sessions *session.Sessions

	cfg      Config
	peers    *rpc.Peers
	proposer uint64 // identifies this run of the node
	// slowProposer numbers the writes that may wait for an intent. A request in progress holds back the acknowledgements
	// of its origin, so that ordinary writes would run out of numbers behind it.
	slowProposer uint64
	waitIDs      waitIDs
	usage        usage

	detached context.Context
	// AbortDetached aborts the work that continues for disconnected clients, even if something is lost with
	// it.
	AbortDetached context.CancelFunc

	mu         sync.Mutex
	idsByGroup map[idSpace]*requestIDs
	leaders    map[string]string // the last known leaders of groups without a replica here

	scripts atomic.Pointer[map[string]bool] // the SHA1 of scripts that all groups have loaded
	// scriptsAfter is the time, unix ms, before which no script is sent to all groups.
	scriptsAfter atomic.Int64
	builtinEval  *command.Spec // that of EVAL for scripts that all nodes know: they need not be loaded into all groups
	nextReplica  atomic.Uint64 // chooses the replica to ask when the leader is unknown
}

// New returns a router and registers its RPC handlers.
func New(cfg Config) *Router {
	r := &Router{
		cfg: cfg, peers: cfg.Peers, proposer: rand.Uint64(), slowProposer: rand.Uint64(), waitIDs: waitIDs{proposer: rand.Uint64()},
		idsByGroup: map[idSpace]*requestIDs{}, leaders: map[string]string{},
	}
	eval := cfg.Commands.Lookup([][]byte{[]byte("EVAL"), nil, nil}).Spec
	eval.Scripting, r.builtinEval = command.NoScripting, &eval
	r.peers.Register(map[string]rpc.Handler{methodKill: r.serveKill})
	r.detached, r.AbortDetached = context.WithCancel(context.Background())
	return r
}

// Detached returns the context for work that continues after its client has disconnected, such as
// undoing a grant that the client did not receive. It ends with [Router.AbortDetached].
func (r *Router) Detached() context.Context { return r.detached }

type idSpace struct {
	group    string
	proposer uint64
}

func (r *Router) requestIDs(group string, proposer uint64) *requestIDs {
	r.mu.Lock()
	defer r.mu.Unlock()
	o := r.idsByGroup[idSpace{group, proposer}]
	if o == nil {
		o = newRequestIDs(proposer)
		r.idsByGroup[idSpace{group, proposer}] = o
	}
	return o
}
