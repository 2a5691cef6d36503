package mirrortoredis

import (
	"net"
	"slices"
	"testing"

	"phonond/scripts/harness/proctest"
	"phonond/scripts/harness/testtool"
)

// namedRedis is a Redis at 127.0.0.1 that is reached through a host name.
type namedRedis struct {
	*sharedRedis
	dns    *proctest.DNS
	port   string
	target Target
}

func newNamedRedis(t *testing.T) *namedRedis {
	testtool.NeedLoopback(t, "127.0.0.2")
	s := &namedRedis{sharedRedis: newSharedRedis(t), dns: new(proctest.DNS)}
	s.do(0, "CONFIG", "SET", "repl-diskless-sync-delay", "0")
	s.dns.Point("127.0.0.1")
	_, s.port, _ = net.SplitHostPort(s.Addr)
	s.target = Target{Addresses: []string{"redis.test:" + s.port}, resolver: s.dns.Resolver()}
	return s
}

// startSecond starts an empty Redis with the same port at 127.0.0.2.
func (s *namedRedis) startSecond() *sharedRedis {
	second := &sharedRedis{Redis: &proctest.Redis{Addr: "127.0.0.2:" + s.port, Dir: s.t.TempDir()}, t: s.t}
	if err := second.Start(s.t.Context()); err != nil {
		s.t.Fatal(err)
	}
	s.t.Cleanup(func() { second.Kill() })
	return second
}

func (s *namedRedis) startReplica() *sharedRedis {
	replica := s.startSecond()
	replica.foreign = s.foreign
	replica.do(0, "REPLICAOF", "127.0.0.1", s.port)
	client := connect(s.t, replica.Addr)
	await(s.t, "the replica", func() bool { return client.DBSize(s.t.Context()).Val() > 0 })
	return replica
}

func TestMirrorFollowsNameToPromotedReplica(t *testing.T) {
	t.Parallel()
	old := newNamedRedis(t)
	n := startMirrored(filledCluster(t), "a", old.sharedRedis, old.target)
	n.expectComplete()
	standby := startMirrored(n.c, "b", old.sharedRedis, old.target)
	await(t, "the standby", func() bool { return standby.Status()[0].State == OK })
	promoted := old.startReplica()
	promoted.do(0, "REPLICAOF", "NO", "ONE")
	write(n.replica, "DEL", "k.0")
	write(n.replica, "SET", "k.2", "2")
	n.expectComplete()

	before := n.Status()[0].Server
	old.dns.Point("127.0.0.2")
	await(t, "both nodes to move", func() bool {
		return promoted.do(0, "GET", "k.2") == "2" && standby.Status()[0].Server != before
	})
	standby.Close()
	n.redis = promoted
	n.expectComplete()
}

func TestStatusNamesASecondMasterBehindOneName(t *testing.T) {
	t.Parallel()
	s := newNamedRedis(t)
	n := startMirrored(filledCluster(t), "a", s.sharedRedis, s.target)
	n.expectComplete()
	s.startSecond()
	s.do(0, "CONFIG", "SET", "bind", "127.0.0.3") // new connections reach the second, in any order of the addresses
	s.dns.Point("127.0.0.2", "127.0.0.1")
	await(t, "the other master", func() bool { return slices.Equal(n.Status()[0].OtherMasters, []string{"127.0.0.2"}) })
}

func TestNameHasLeftOnlyIfItLeadsElsewhere(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		change func(*namedRedis)
		left   bool
	}{
		"unchanged":          {change: func(*namedRedis) {}},
		"the resolver fails": {change: func(s *namedRedis) { s.dns.Point() }},
		"the resolver hangs": {change: func(s *namedRedis) { s.dns.Hang() }},
		"round robin with another master": {change: func(s *namedRedis) {
			s.startSecond()
			s.dns.Point("127.0.0.2", "127.0.0.1")
		}},
		"another address of the server": {change: func(s *namedRedis) {
			s.do(0, "CONFIG", "SET", "bind", "127.0.0.1 127.0.0.2")
			s.dns.Point("127.0.0.2")
		}},
		"its replica": {change: func(s *namedRedis) {
			s.startReplica()
			s.dns.Point("127.0.0.2")
		}},
		"an unused address": {left: true, change: func(s *namedRedis) { s.dns.Point("127.0.0.2") }},
		"a master that forbids INFO": {left: true, change: func(s *namedRedis) {
			s.startSecond().do(0, "ACL", "SETUSER", "default", "-info")
			s.dns.Point("127.0.0.2")
		}},
		"another master at the same address": {left: true, change: func(s *namedRedis) {
			s.do(0, "CONFIG", "SET", "bind", "127.0.0.3")
			s.startSecond().do(0, "CONFIG", "SET", "bind", "127.0.0.1")
		}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newNamedRedis(t)
			conn, err := dialTo(t.Context(), &s.target, s.target.Addresses[0], "cursor")
			if err != nil {
				t.Fatal(err)
			}
			defer conn.close()
			tt.change(s)
			if err := conn.readServer(t.Context()); err != nil {
				t.Fatal(err)
			}
			name := hostNames(s.target.Addresses)[conn.addr]
			for i := 1; i <= nameProbes; i++ {
				name.probe(t.Context(), &s.target)
				if got, want := name.hasLeft(conn), tt.left && i == nameProbes; got != want {
					t.Fatalf("after %d probes, hasLeft = %v, want %v", i, got, want)
				}
			}
		})
	}
}
