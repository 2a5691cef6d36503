package route

import (
	"cmp"
	"context"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"phonond/cluster/internal/group"
	"phonond/cluster/internal/peer/rpc"
	"phonond/cluster/internal/route/sessionlease"
	"phonond/fsm"
	"phonond/redisproto/command"
	"phonond/redisproto/replybudget"
	"phonond/redisproto/resp"
)

// Config configures a [Router].
type Config struct {
	Peers    *rpc.Peers
	Home     string // the group for keyless commands when keys are spread over regions
	Groups   group.Local
	Table    *atomic.Pointer[Table] // the current slot table
	Metadata Metadata
	Commands fsm.Table // the commands of region groups
	Scripts  Scripts
	Replies  *replybudget.Budget // the node's memory for replies; may be nil
	// MayWait, if non-nil, reports whether a write may wait for replicas to stop reading its keys locally.
	MayWait func(c command.Call) bool
	// Timeout is how long a request is retried. Default 10 s.
	Timeout time.Duration
	// ProposerIdle, unless 0, replaces [fsm.ProposerIdleTimeout], and must match the groups'. Only the simulation sets it.
	ProposerIdle time.Duration
}

// Metadata is this node's copy of the cluster metadata. Its methods do not block.
type Metadata interface {
	// Regions returns the names of the region groups, in order.
	Regions() []string
	// Generation returns the number of a group's last disaster recovery; 0 if it has never been recovered.
	Generation(group string) uint64
	// Migrations returns the numbers of the last migration that has begun, and of the last that has finished.
	Migrations() (begun, finished uint64)
	// LeaderCandidates returns the nodes with a replica of a group, voters first.
	LeaderCandidates(group string) []string
	// Voters returns the nodes with a voting replica of a group.
	Voters(group string) []string
	// Supports reports whether the cluster has reached a feature level.
	Supports(level int) bool
}

// Scripts examines Lua scripts without accessing any key.
type Scripts interface {
	// Compile returns an error reply if a script has a syntax error, else the zero value.
	Compile(sha, text string) resp.Value
	// LockScript returns the built-in lock script that is equivalent to a script, or "".
	LockScript(sha, text string) string
	// FailScript returns the reply of a script if all of its commands return errReply.
	FailScript(sha, text string, keys, argv [][]byte, errReply resp.Value) resp.Value
}

// Router routes the commands of one node.
type Router struct {
	// Sessions manages the sessions of this node's clients.
	Sessions *sessionlease.Sessions

	cfg      Config
	peers    *rpc.Peers
	proposer uint64 // the proposer id of this process
	// slowProposer is a second proposer id, for writes that may wait until replicas stop reading their keys
	// locally. The group keeps all replies since a proposer's oldest request in flight, so a slow request would
	// fill that window for ordinary writes with the same id.
	slowProposer uint64
	waitIDs      waitIDs
	usage        usage

	detached context.Context
	// AbortDetached cancels the [Router.Detached] context, even if that loses a popped element or a lock.
	AbortDetached context.CancelFunc

	mu         sync.Mutex
	idsByGroup map[idSpace]*requestIDs
	terms      map[string]uint64 // by group address: the term of the latest leader hint
	leaders    map[string]string // leader hints, for groups whose leader no local replica knows

	scripts atomic.Pointer[map[string]bool] // SHA1s of the scripts loaded into all groups
	// scriptsAfter is the Unix time in ms until which EVAL skips loading its script into the other groups.
	scriptsAfter atomic.Int64
	lockScripts  lockScripts
	// The commands that replace EVAL and EVALSHA of a lock script, without arguments.
	runAs       map[command.Scripting]command.Call
	nextReplica atomic.Uint64 // round-robin counter, used while the leader is unknown
}

// New returns a router and registers its RPC handlers.
func New(cfg Config) *Router {
	cfg.ProposerIdle = cmp.Or(cfg.ProposerIdle, fsm.ProposerIdleTimeout*time.Millisecond)
	r := &Router{
		cfg:          cfg,
		peers:        cfg.Peers,
		proposer:     rand.Uint64(),
		slowProposer: rand.Uint64(),
		waitIDs:      waitIDs{proposer: rand.Uint64(), idle: cfg.ProposerIdle, byGroup: map[string]*groupWaitIDs{}},
		idsByGroup:   map[idSpace]*requestIDs{},
		leaders:      map[string]string{},
		terms:        map[string]uint64{},
	}
	r.runAs = map[command.Scripting]command.Call{
		command.RunText: cfg.Commands.Call(fsm.EvalAs),
		command.RunSHA:  cfg.Commands.Call(fsm.EvalSHAAs),
	}
	r.peers.Register(map[string]rpc.Handler{methodKill: r.serveKill, methodReplicas: rpc.JSON(r.serveReplicas)})
	r.detached, r.AbortDetached = context.WithCancel(context.Background())
	r.Sessions = sessionlease.New(sessionlease.Config{
		Home:       cfg.Home,
		Router:     r,
		Metadata:   cfg.Metadata,
		Commands:   cfg.Commands,
		ErrorReply: ErrorReply,
		Timeout:    cfg.Timeout,
		Detached:   r.detached,
		Log:        cfg.Peers.Log,
		Peers:      cfg.Peers,
	})
	r.peers.Register(r.Sessions.Handlers())
	return r
}

// Detached returns the context for work that outlives its client, such as releasing a lock that the client
// never learned it had acquired.
func (r *Router) Detached() context.Context { return r.detached }

type idSpace struct {
	group    string
	proposer uint64
}

func (r *Router) requestIDs(group string, proposer uint64) *requestIDs {
	r.mu.Lock()
	defer r.mu.Unlock()
	ids := r.idsByGroup[idSpace{group: group, proposer: proposer}]
	if ids == nil {
		ids = newRequestIDs(proposer, r.cfg.ProposerIdle)
		r.idsByGroup[idSpace{group: group, proposer: proposer}] = ids
	}
	return ids
}
