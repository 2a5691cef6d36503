package integration

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"phonond/cluster/config"
	"phonond/cluster/test/clustertest"
	"phonond/redisproto/resp"
	"phonond/scripts/harness/virtualtime"
)

var trustedRegion = clustertest.Region{Name: "east", Nodes: 3}

func trustedClient(t *testing.T, c *clustertest.Cluster, node string) *clustertest.Client {
	t.Helper()
	client, err := c.DialTrusted(t.Context(), node)
	if err != nil {
		t.Fatal(err)
	}
	return client
}

func wantText(t *testing.T, client *clustertest.Client, want string, args ...string) {
	t.Helper()
	if got := client.Do(args...); !strings.Contains(got.Str, want) {
		t.Errorf("%q = %v, want %q", args, got, want)
	}
}

// wantRefusal checks that the trusted port and the status give a reason for refusing clients.
func wantRefusal(t *testing.T, c *clustertest.Cluster, why string) {
	t.Helper()
	if _, err := c.DialTrusted(t.Context(), "east-1"); err == nil || !strings.Contains(err.Error(), why) {
		t.Errorf("the trusted port gives %v, want %q", err, why)
	}
	if got := trustedWarnings(c); !strings.Contains(got, why) {
		t.Errorf("the warnings are %q, want %q", got, why)
	}
}

func trustedWarnings(c *clustertest.Cluster) (text string) {
	for _, w := range c.Client("east-1").Do("PHONON.STATUS").Field("warnings").Elems {
		if strings.Contains(w.Str, "trusted") {
			text += w.Str
		}
	}
	return text
}

// operatorCommands are administrative, although they are in neither @admin nor @dangerous.
var operatorCommands = strings.Fields(`function|load function|delete function|flush function|restore function|kill
	script|flush script|kill ref.drop ref.retry ref.resolve agg.forget agg.resolve`)

// leafCommands returns the entries of COMMAND, with each container replaced by its subcommands.
func leafCommands(entries []resp.Value) (leaves []resp.Value) {
	for _, e := range entries {
		if subs := e.Elems[9].Elems; len(subs) > 0 {
			leaves = append(leaves, subs...)
		} else {
			leaves = append(leaves, e)
		}
	}
	return leaves
}

func TestTrustedPortRunsNoAdministrativeCommand(t *testing.T) {
	t.Parallel()
	clustertest.RunWithConfig(t, clustertest.Trusted, func(t *testing.T, c *clustertest.Cluster) {
		c.Transfer("east", "east-1")
		operator, worker := c.Client("east-1"), trustedClient(t, c, "east-2")
		operator.MustDo("FUNCTION", "LOAD",
			"#!lua name=lib\nredis.register_function('run', function(_, args) return redis.call(unpack(args)) end)")
		const script = "return redis.call(unpack(ARGV))"
		wantText(t, worker, "OK", "EVAL", script, "0", "SET", "k", "kept")

		var denied []string
		for _, e := range leafCommands(operator.Do("COMMAND").Elems) {
			name, arity := e.Elems[0].Str, int(e.Elems[1].Int)
			args := strings.Split(name, "|")
			args = append(args, slices.Repeat([]string{"0"}, max(arity, -arity)-len(args))...)
			forbidden := slices.Contains(operatorCommands, name) ||
				strings.HasPrefix(name, "phonon.") && !strings.HasSuffix(name, "|help") ||
				slices.ContainsFunc(e.Elems[6].Elems, func(v resp.Value) bool { return v.Str == "@admin" || v.Str == "@dangerous" })
			if !forbidden {
				wantText(t, operator, "OK", append([]string{"ACL", "DRYRUN", "trusted network"}, args...)...)
				continue
			}
			denied = append(denied, name)
			wantText(t, worker, "NOPERM", args...)
			wantText(t, worker, "can't run this command", append([]string{"EVAL", script, "0"}, args...)...)
			wantText(t, worker, "can't run this command", append([]string{"FCALL", "run", "0"}, args...)...)
			worker.Pipeline([]string{"MULTI"}, args)
			wantText(t, worker, "EXECABORT", "EXEC")
		}
		t.Logf("%d commands are denied", len(denied))
		for _, name := range append([]string{"acl|setuser", "flushall", "config|set", "lock.force"}, operatorCommands...) {
			if !slices.Contains(denied, name) {
				t.Errorf("the walk has missed %s", name)
			}
		}
		wantText(t, worker, "kept", "FCALL", "run", "0", "GET", "k")
		if !strings.Contains(c.Logs(), `user="trusted network"`) {
			t.Error("the audit log does not name the user")
		}
	}, trustedRegion)
}

func TestBuiltInTrustedUserIsNoACLUser(t *testing.T) {
	t.Parallel()
	clustertest.RunWithConfig(t, clustertest.Trusted, func(t *testing.T, c *clustertest.Cluster) {
		operator, worker := c.Client("east-1"), trustedClient(t, c, "east-2")
		wantText(t, operator, "WRONGPASS", "AUTH", "trusted network", "")
		wantText(t, operator, "can't contain spaces", "ACL", "SETUSER", "trusted network", "+@all")
		operator.MustDo("ACL", "SETUSER", "open", "on", "nopass", "~*", "+@all")
		wantText(t, worker, "WRONGPASS", "AUTH", "open", "any")
		wantText(t, worker, " user=trusted-network ", "CLIENT", "INFO")

		worker.MustDo("AUTH", clustertest.Password)
		wantText(t, worker, "default", "ACL", "WHOAMI")
		worker.MustDo("RESET")
		wantText(t, worker, "trusted network", "ACL", "WHOAMI")

		session := worker.Do("SESSION.OPEN", "10000").Str
		trustedClient(t, c, "east-3").MustDo("LOCK.ACQUIRE", "job", "me", "10000", "SESSION", session)
		if v := operator.Do("CLIENT", "KILL", "USER", "trusted network"); v.Int != 2 {
			t.Errorf("CLIENT KILL USER = %v, want 2", v)
		}
	}, trustedRegion)
}

func TestTrustedPortFollowsItsNamedUser(t *testing.T) {
	t.Parallel()
	clustertest.RunWithConfig(t, func(conf *config.Config) {
		clustertest.Trusted(conf)
		conf.RESP.TrustedUser = "workers"
	}, func(t *testing.T, c *clustertest.Cluster) {
		operator := c.Client("east-1")
		time.Sleep(5 * time.Second) // until a node has confirmed its users, switching one off also closes its connections
		wantRefusal(t, c, "workers, who does not exist")
		operator.MustRun("ACL SETUSER workers on ~app:* +@all")
		worker, resetting := trustedClient(t, c, "east-2"), trustedClient(t, c, "east-2")
		wantText(t, worker, "OK", "SET", "app:1", "v")
		wantText(t, worker, "can't access", "EVAL", "return redis.call('GET', 'other')", "0")

		operator.MustRun("ACL SETUSER workers -set off")
		wantText(t, worker, "NOPERM", "SET", "app:1", "v")
		wantRefusal(t, c, "workers, which is disabled")
		resetting.MustDo("RESET")
		wantText(t, resetting, "NOAUTH", "GET", "app:1")

		operator.MustRun("ACL DELUSER workers")
		if v, err := worker.Try("PING"); err == nil {
			t.Errorf("the deleted user's connection answers %v", v)
		}
	}, trustedRegion)
}

func TestReloadClosesConnectionsThatLeaveTheTrustedNetworks(t *testing.T) {
	t.Parallel()
	confs := map[string]config.Config{}
	clustertest.RunWithConfig(t, func(conf *config.Config) {
		clustertest.Trusted(conf)
		confs[conf.Node] = *conf
	}, func(t *testing.T, c *clustertest.Cluster) {
		reload := func(networks config.Networks) {
			conf := confs["east-1"]
			conf.RESP.TrustedNetworks = networks
			if err := c.Node("east-1").Renew(&conf); err != nil {
				t.Fatal(err)
			}
		}
		operator, worker := c.Client("east-1"), trustedClient(t, c, "east-1")
		if got := trustedWarnings(c); got != "" {
			t.Errorf("equal nodes cause the warning %q", got)
		}
		reload("192.0.0.0/8")
		wantText(t, worker, "PONG", "PING")

		reload("198.51.100.0/24")
		if v, err := worker.Try("PING"); err == nil {
			t.Errorf("a connection from outside the networks answers %v", v)
		}
		for range 3 {
			if _, err := c.DialTrusted(t.Context(), "east-1"); !errors.Is(err, io.EOF) && !errors.Is(err, syscall.ECONNRESET) {
				t.Errorf("a new connection gives %v, want it closed without a reply", err)
			}
		}
		wantText(t, operator, "rejected_connections:3\r", "INFO", "stats")
		if n := strings.Count(c.Logs(), "from outside resp.trusted_networks"); n != 1 {
			t.Errorf("the log has %d warnings, want 1", n)
		}
		if got := operator.Do("PHONON.STATUS").Field("trusted_networks").Str; got != "198.51.100.0/24" {
			t.Errorf("the status shows the networks %q", got)
		}
		const want = "east-1: port 6390 for 198.51.100.0/24; east-2, east-3: port 6390 for 192.0.2.1/32"
		if got := trustedWarnings(c); !strings.Contains(got, want) {
			t.Errorf("the warnings are %q, want %q", got, want)
		}
	}, trustedRegion)
}

// redis-py tries the next address only if the connection is refused.
func TestTrustedPortIsClosedUnlessItIsSetAndTheNodeServes(t *testing.T) {
	t.Parallel()
	virtualtime.Test(t, func(t *testing.T) {
		c := clustertest.New(t, trustedRegion)
		defer c.Close()
		wantClosed := func(node string) {
			if _, err := c.DialTrusted(t.Context(), node); !errors.Is(err, syscall.ECONNREFUSED) {
				t.Errorf("the trusted port of %s gives %v, want a refused connection", node, err)
			}
		}
		c.Configure = clustertest.Trusted
		c.Start("east-1")
		time.Sleep(time.Second)
		wantText(t, c.Client("east-1"), "LOADING", "GET", "k")
		wantClosed("east-1")

		c.Configure = nil
		c.Start("east-2")
		c.Start("east-3")
		c.WaitReady(c.Names()...)
		wantText(t, trustedClient(t, c, "east-1"), "OK", "SET", "k", "v")
		wantClosed("east-2")
	})
}

func TestResentAcquisitionGetsItsOwnLockOnlyOnTheTrustedPort(t *testing.T) {
	t.Parallel()
	clustertest.RunWithConfig(t, clustertest.Trusted, func(t *testing.T, c *clustertest.Cluster) {
		const sha = "5688a2541c9edd77746bcd2385e65ff3639a664f" // of redis-py 2.10; it is not loaded
		acquire := func(client *clustertest.Client, token string, want int64) {
			t.Helper()
			client.MustDo("SELECT", "1")
			v := client.Do("EVALSHA", sha, "1", "job.lock", token, "60000")
			if v.Kind != resp.Integer || v.Int != want {
				t.Errorf("the acquisition by %s gives %v, want %d", token, v, want)
			}
		}
		acquire(trustedClient(t, c, "east-1"), "ann", 1)
		c.Crash("east-1")
		acquire(trustedClient(t, c, "east-2"), "bob", 0)
		acquire(trustedClient(t, c, "east-2"), "ann", 1)
		operator := c.Client("east-2")
		operator.MustDo("SELECT", "1")
		wantText(t, operator, "NOSCRIPT", "EVALSHA", sha, "1", "job.lock", "ann", "60000")
		if ttl := operator.Do("PTTL", "job.lock").Int; ttl <= 0 || ttl > 60000 {
			t.Errorf("the lock's TTL is %d ms", ttl)
		}
	}, trustedRegion)
}

func TestTopologyOnTheTrustedPortNamesOnlyTrustedPorts(t *testing.T) {
	t.Parallel()
	configure := func(conf *config.Config) {
		conf.RESP.ClusterEnabled = true
		switch conf.Node {
		case "east-1":
			clustertest.Trusted(conf)
		case "east-2":
			clustertest.Trusted(conf)
			conf.RESP.TrustedListen = addr(conf.Node, 6391)
		}
	}
	clustertest.RunWithConfig(t, configure, func(t *testing.T, c *clustertest.Cluster) {
		worker := trustedClient(t, c, "east-1")
		for _, step := range []struct{ leader, want string }{
			{"east-2", "0-16383 east-2:6391 east-1:6390"},
			{"east-3", "0-16383 east-1:6390 east-2:6391"}, // the leader has no trusted port
		} {
			c.Transfer("east", step.leader)
			var got []string
			for _, slots := range worker.Do("CLUSTER", "SLOTS").Elems {
				got = append(got, fmt.Sprintf("%d-%d", slots.Elems[0].Int, slots.Elems[1].Int))
				for _, node := range slots.Elems[2:] {
					got = append(got, addr(node.Elems[0].Str, int(node.Elems[1].Int)))
				}
			}
			if strings.Join(got, " ") != step.want {
				t.Errorf("led by %s: CLUSTER SLOTS has %q, want %q", step.leader, got, step.want)
			}
			for _, sub := range []string{"SHARDS", "NODES"} {
				expectText(t, sub, fmt.Sprint(worker.Do("CLUSTER", sub)), "6390", "6391", "!6379", "!east-3")
			}
		}
		expectText(t, "the main port", c.Client("east-1").Do("CLUSTER", "NODES").Str, "east-1:6379", "east-3:6379", "!:6390")
	}, trustedRegion)
}

func TestClientKillKnowsTheTrustedUserThatClientListShows(t *testing.T) {
	t.Parallel()
	clustertest.RunWithConfig(t, clustertest.Trusted, func(t *testing.T, c *clustertest.Cluster) {
		operator := c.Client("east-1")
		workers := []*clustertest.Client{trustedClient(t, c, "east-1"), trustedClient(t, c, "east-2")}
		wantText(t, operator, " user=trusted-network ", "CLIENT", "LIST")
		if v := operator.Do("CLIENT", "KILL", "USER", "trusted-network"); v.Int != 2 {
			t.Errorf("CLIENT KILL USER = %v, want 2", v)
		}
		for _, worker := range workers {
			if v, err := worker.Try("PING"); err == nil {
				t.Errorf("PING = %v, want a closed connection", v)
			}
		}
	}, trustedRegion)
}
