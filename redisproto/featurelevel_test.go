package redisproto

import (
	"slices"
	"sync/atomic"
	"testing"

	"phonond/redisproto/command"
	"phonond/redisproto/feature"
	"phonond/redisproto/resp"
)

// versionGatedBackend is a backend whose GET needs the highest feature level.
type versionGatedBackend struct{ *memBackend }

func (b versionGatedBackend) Specs() []*command.Spec {
	specs := slices.Clone(b.memBackend.Specs())
	for i, s := range specs {
		if s.Name == "get" {
			recent := *s
			recent.CallLevel = func([][]byte) int { return feature.Highest }
			specs[i] = &recent
		}
	}
	return specs
}

func TestNewCommandsAreRejectedUntilClusterReachesFeatureLevel(t *testing.T) {
	var all atomic.Bool
	cfg := DefaultConfig()
	cfg.CheckFeatureLevel = func(int) (errReply resp.Value) {
		if !all.Load() {
			errReply = resp.ErrVersionGated
		}
		return errReply
	}
	_, addr := start(t, cfg, versionGatedBackend{newMemBackend()})
	p := dial(t, addr)
	refused := "-" + resp.ErrVersionGated.Str + "\r\n"
	p.exchange(lines("SET a 1", "GET a", "MULTI", "GET a", "EXEC"),
		"+OK\r\n"+refused+"+OK\r\n"+refused+"-EXECABORT Transaction discarded because of previous errors.\r\n")
	all.Store(true)
	p.exchange(lines("GET a", "MULTI", "GET a", "EXEC"), "$1\r\n1\r\n+OK\r\n+QUEUED\r\n*1\r\n$1\r\n1\r\n")
}
