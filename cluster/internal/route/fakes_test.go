package route

import (
	"sync/atomic"

	"phonond/cluster/internal/group"
	"phonond/cluster/internal/peer/rpc"
	"phonond/redisproto/resp"
)

// localGroups are the replicas of a node. It is nil if the node is not running.
type localGroups map[string]*group.Group

func (l localGroups) Running() bool                           { return l != nil }
func (l localGroups) All() map[string]*group.Group            { return l }
func (l localGroups) Replica(name string) (rpc.Replica, bool) { return l[name], l[name] != nil }

// fakeMetadata describes the groups east and west. Tests replace its functions.
type fakeMetadata struct {
	generation       func(group string) uint64
	leaderCandidates func(group string) []string
	voters           func(group string) []string
	level            int           // the cluster's feature level
	begun, finished  atomic.Uint64 // migrations
}

func (f *fakeMetadata) Migrations() (begun, finished uint64) {
	return f.begun.Load(), f.finished.Load()
}

func (f *fakeMetadata) Generation(group string) uint64 { return f.generation(group) }

func (f *fakeMetadata) LeaderCandidates(group string) []string { return f.leaderCandidates(group) }

func (f *fakeMetadata) Voters(group string) []string { return f.voters(group) }

func (f *fakeMetadata) Supports(level int) bool { return level <= f.level }

func (*fakeMetadata) Regions() []string { return []string{"east", "west"} }

func metadataOf(cfg Config) *fakeMetadata { return cfg.Metadata.(*fakeMetadata) }

// fakeScripts stands in for the Lua engine. Tests replace its functions.
type fakeScripts struct {
	compile    func(sha, text string) resp.Value
	lockScript func(sha, text string) string
	failScript func(sha, text string, keys, argv [][]byte, errReply resp.Value) resp.Value
}

func (f *fakeScripts) Compile(sha, text string) resp.Value { return f.compile(sha, text) }

func (f *fakeScripts) LockScript(sha, text string) string { return f.lockScript(sha, text) }

func (f *fakeScripts) FailScript(sha, text string, keys, argv [][]byte, errReply resp.Value) resp.Value {
	return f.failScript(sha, text, keys, argv, errReply)
}

func scriptsOf(cfg Config) *fakeScripts { return cfg.Scripts.(*fakeScripts) }
