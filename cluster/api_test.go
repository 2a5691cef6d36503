package cluster_test

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"net/url"
	"testing"
	"time"

	"phonond/cluster"
	"phonond/cluster/config"
)

// This file uses the Go API as a program written for release 0.3.0 may: it imports only the packages that were public
// then. It compiles against that release too, and must never need a change.

// noNetwork is a program's own implementation of Config.Network.
type noNetwork struct{}

var errNoNetwork = errors.New("no network")

func (noNetwork) Listen(string) (net.Listener, error)            { return nil, errNoNetwork }
func (noNetwork) Dial(context.Context, string) (net.Conn, error) { return nil, errNoNetwork }

func TestReleasedProgramConfiguresAndStartsANode(t *testing.T) {
	conf := config.Default()
	conf.Region, conf.DataDir = "east", t.TempDir()
	conf.SurvivalGoal, conf.DefaultPlacement = "region", "spread"
	conf.PlacementRules = config.Rules{{Prefix: "eu:", Region: "east"}}
	conf.PlacementRules = append(conf.PlacementRules, config.Rules{{Prefix: "jobs:"}}...)
	if got := conf.PlacementRules.String(); got != "eu:=east;jobs:=spread" {
		t.Errorf("rules = %s", got)
	}
	if id := conf.Identity("a"); id.URI().String() != "phonond://phonond/east/a" || !id.Cluster.IsZero() {
		t.Errorf("Identity() = %+v", id)
	}
	_, err := cluster.Start(cluster.Config{Config: conf, Log: slog.New(slog.DiscardHandler), Network: noNetwork{}})
	if !errors.Is(err, errNoNetwork) {
		t.Errorf("Start() = %v, want the error of the program's network", err)
	}
}

// is compiles only if all values have type T.
func is[T any](...T) {}

// The remaining uses only have to compile.
func _(node *cluster.Node, conf *config.Config) {
	id, user := conf.Identity("a"), conf.RESP.Users()[0]
	is[*url.URL](id.URI())
	is[string](id.ClusterName, id.Region, id.Node, id.Cluster.String(), user.User, user.Rules[0], string(conf.SurvivalGoal))
	is[int](user.Number)

	s := node.Statuses()[0]
	is[string](s.Group, s.Node, s.Replica, s.State, s.Leader, s.Changing, s.Refusal, s.ClientRefusal)
	is[[]string](s.Voters, s.Learners, s.Replicas)
	is[bool](s.Serving, s.Settled, s.Leases, s.Leased, s.SlowDisk, s.MemoryFull)
	is[uint64](s.Epoch, s.Term, s.LastLog, s.Commit, s.Applied, s.Digest, s.Token, s.Recent, s.Done)
	is[int64](s.Clock, s.Bytes, s.Reaped, s.MemoryUsed, s.MemoryLimit, s.Elected, s.Entries, s.Requests)
	is[int64](s.Scripts, s.ScriptRetries, s.Snapshots, s.SnapshotBytes)
	is[int](s.CachedScripts, s.Waiting)
	is[time.Duration](s.LogWrite, s.DiskWait, s.LastContact, s.SnapshotStall, s.SnapshotTook, s.RestoreTook)

	peer, member := s.Peers[0], s.Members()[0]
	is[string](peer.Node, peer.Replica, member.Name, s.Space.Describe(), s.Space.Level.String())
	is[bool](peer.Voter, peer.Filling, member.Voter, member.Up, s.Space.Slow, peer.Space == s.Space, s.Space.Level > 0)
	is[uint64](peer.Last, s.Space.Free, s.Space.Room)
	is[time.Duration](peer.Contact)
}
