package integration

import (
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"phonond/cluster/config"
	"phonond/redisproto/resp"
)

// TestACLUserAppliesOnAllNodes checks that a user created on one node can log in on every node, and that its
// permissions also apply in scripts, which the leader runs.
func TestACLUserAppliesOnAllNodes(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		admin := c.Client("us-1")
		defer admin.Close()
		c.WaitLevel(admin)
		admin.MustDo("ACL", "SETUSER", "bob", "on", ">pw", "~a*", "&news", "+@all", "-del", "-@admin")
		admin.Do("SET", "b", "secret")
		session := admin.Do("SESSION.OPEN", "600000", "ID", "of-root").Str
		admin.Do("LOCK.ACQUIRE", "private", "root", "0", "SESSION", session)
		check := func(node string) {
			bob := c.Client(node)
			defer bob.Close()
			const (
				key     = "ERR The user executing the script can't access at least one of the keys"
				command = "ERR The user executing the script can't run this command"
				release = `if redis.call("get",KEYS[1]) == ARGV[1] then return redis.call("del",KEYS[1]) else return 0 end`
			)
			for _, step := range []struct {
				args []string
				want string // the prefix of the reply
			}{
				{[]string{"AUTH", "bob", "wrong"}, "WRONGPASS "},
				{[]string{"AUTH", "bob", "pw"}, "OK"},
				{[]string{"SET", "a", "me"}, "OK"},
				{[]string{"GET", "b"}, "NOPERM "},
				{[]string{"ACL", "LIST"}, "NOPERM "},
				{[]string{"PHONON.STATUS"}, "NOPERM "},
				{[]string{"EVAL", "return redis.call('get', 'b')", "0"}, key},
				{[]string{"EVAL_RO", "return redis.call('get', 'b')", "0"}, key},
				{[]string{"EVAL", "return redis.call('flushall')", "0"}, key},
				{[]string{"EVAL", "return redis.call('publish', 'olds', 'x')", "0"}, "ERR The user executing the script can't publish"},
				{[]string{"EVAL", "return redis.call('keys', '*')", "0"}, key},
				{[]string{"EVAL", "return tostring(redis.acl_check_cmd('get', 'b')) .. tostring(redis.acl_check_cmd('get', 'a'))", "0"}, "falsetrue"},
				{[]string{"SESSION.INFO", session}, "NOPERM "}, // the reply would reveal the forbidden lock "private", which the session holds
				{[]string{"SESSION.CLOSE", session}, "NOPERM "},
				{[]string{"EVAL", "return redis.call('get', KEYS[1])", "1", "a"}, "me"},
				{[]string{"EVAL", release, "1", "a", "me"}, command},
				{[]string{"EVAL", release, "1", "a", "you"}, ""}, // this script returns before it calls the forbidden command
			} {
				if v := bob.Do(step.args...); !strings.HasPrefix(v.Str, step.want) {
					t.Errorf("%s: %q: %v", node, step.args, v)
				}
			}
			if v := bob.Do("LOCK.STATS"); !strings.HasPrefix(v.Str, "NOPERM ") {
				t.Errorf("%s: LOCK.STATS as bob = %v, want NOPERM", node, v)
			}
			if v := bob.Do("KEYS", "*"); len(v.Elems) != 1 || v.Elems[0].Str != "a" {
				t.Errorf("%s: KEYS as bob = %v, want only a", node, v)
			}
		}
		for _, node := range c.Names() {
			check(node)
		}
		log := c.Client(c.Leader("eu"))
		if v := log.Do("ACL", "LOG"); !hasElement(v, "lua") || !hasElement(v, "bob") {
			t.Errorf("the leader's ACL LOG lacks the denials in scripts: %v", v)
		}
		log.Close()

		// A lock script that the server runs natively still needs permission for the commands in its source.
		const known = "\n        local token = redis.call('get', KEYS[1])\n" +
			"        if not token or token ~= ARGV[1] then\n" +
			"            return 0\n        end\n" +
			"        redis.call('del', KEYS[1])\n        return 1\n    "
		bob := c.Client("us-1")
		defer bob.Close()
		bob.Do("AUTH", "bob", "pw")
		if v := bob.Do("EVAL", known, "1", "a", "me"); !strings.HasPrefix(v.Str, "NOPERM ") {
			t.Errorf("release script without permission for DEL = %v, want NOPERM", v)
		}
		admin.MustDo("ACL", "SETUSER", "bob", "+del")
		if v := bob.Do("EVAL", known, "1", "a", "me"); v.Int != 1 {
			t.Errorf("release script with permission for DEL = %v, want 1", v)
		}

		c.crashAll() // users must be loaded before the first client connects
		c.StartAll()
		c.WaitReady(c.Names()...)
		admin = c.Client("eu-1")
		if v := admin.Do("ACL", "DELUSER", "bob"); v.Int != 1 {
			t.Errorf("ACL DELUSER bob = %v, want 1", v)
		}
		for _, node := range c.Names() {
			client := c.Client(node)
			if v := client.Do("AUTH", "bob", "pw"); !v.IsError() {
				t.Errorf("%s: AUTH as the deleted user = %v, want an error", node, v)
			}
			client.Close()
		}
	}, Region{Name: "eu", Nodes: 3}, Region{Name: "us", Nodes: 1})
}

// slowPort is a network on which opening the client port is slow.
type slowPort struct{ network }

func (n slowPort) Listen(address string) (net.Listener, error) {
	if _, port, _ := net.SplitHostPort(address); port == strconv.Itoa(respPort) {
		time.Sleep(5 * time.Second)
	}
	return n.network.Listen(address)
}

// TestBootstrapWithUsersFileToleratesSlowStart checks that a node answers its peers only after loading its
// users, because nodes compare their initial users at bootstrap.
func TestBootstrapWithUsersFileToleratesSlowStart(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "users")
	if err := os.WriteFile(file, []byte("user default on >"+password+" ~* &* +@all\nuser app on >pw ~* +get\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	withSetup(t, func(c *Cluster) {
		c.Network = func(n network) network { return slowPort{n} }
		c.Configure = func(conf *config.Config) {
			loaded, err := config.Load([]string{"--data-dir=" + conf.DataDir, "--region=eu", "--regions=eu=127.0.0.1:7379", "--resp-users-file=" + file}, nil)
			if err != nil {
				t.Error(err)
				return
			}
			loaded.RESP.Listen = conf.RESP.Listen
			conf.RESP = loaded.RESP
		}
	}, func(t *testing.T, c *Cluster) {
		client := c.Client("eu-1")
		defer client.Close()
		if v := client.Do("AUTH", "app", "pw"); v.Str != "OK" {
			t.Errorf("AUTH as a user from the users file = %v, want OK", v)
		}
	}, Region{Name: "eu", Nodes: 3})
}

func hasElement(v resp.Value, text string) bool {
	if v.Str == text {
		return true
	}
	for _, e := range v.Elems {
		if hasElement(e, text) {
			return true
		}
	}
	return false
}

// harmless lists the commands that need no key or channel permission, because they neither reveal nor change
// other users' data. The listings omit forbidden keys, and a session belongs to whoever knows its ID.
var harmless = strings.Fields(`
	acl|cat acl|genpass acl|help acl|whoami auth client|caching client|getname client|getredir client|help client|id client|info
	client|no-touch client|reply client|setinfo client|setname client|tracking client|trackinginfo cluster|help cluster|info
	cluster|keyslot cluster|myid cluster|nodes cluster|shards cluster|slots command|count command|docs command|getkeys
	command|getkeysandflags command|help command|info command|list config|help dbsize discard echo exec function|help
	function|kill hello latency|help lock.list lock.top lolwut memory|doctor memory|help memory|malloc-stats memory|purge memory|stats module|help
	multi object|help phonon.backup|help phonon.import|help phonon.mirror|help phonon.node|help phonon.place|help phonon.region|help
	phonon.restore|help phonon.upgrade|help ping pubsub|channels pubsub|help pubsub|numpat pubsub|numsub pubsub|shardchannels pubsub|shardnumsub
	punsubscribe quit readonly readwrite ref.records reset scan script|debug script|exists script|flush
	script|help script|kill script|load select session.close
	session.info session.keepalive session.open slowlog|help sunsubscribe time unsubscribe unwatch wait xgroup|help xinfo|help`)

// TestEveryCommandChecksPermissions dry-runs each command as a user without permissions, and as a tenant with
// all commands but only its own keys.
func TestEveryCommandChecksPermissions(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		admin := c.Client("eu-1")
		defer admin.Close()
		c.WaitLevel(admin)
		admin.Do("ACL", "SETUSER", "nobody", "on", "nopass")
		admin.Do("ACL", "SETUSER", "tenant", "on", "nopass", "~mine:*", "&mine:*", "+@all", "-@admin", "-@dangerous")
		var open []string
		var visit func(list []resp.Value)
		visit = func(list []resp.Value) {
			for _, info := range list {
				name, arity := info.Elems[0].Str, int(info.Elems[1].Int)
				call := strings.Split(name, "|")
				for len(call) < max(arity, 1-arity) {
					call = append(call, "1") // "1" is valid as a key, a channel, or a number of keys
				}
				if len(info.Elems[9].Elems) > 0 { // a container command, which only has subcommands
					visit(info.Elems[9].Elems)
					continue
				}
				v := admin.Do(append([]string{"ACL", "DRYRUN", "nobody"}, call...)...)
				if v.Str == "OK" != slices.Contains([]string{"auth", "hello", "quit", "reset"}, name) {
					t.Errorf("ACL DRYRUN without permissions: %q = %v", call, v)
				}
				if v := admin.Do(append([]string{"ACL", "DRYRUN", "tenant"}, call...)...); v.Str == "OK" {
					open = append(open, name)
				} else if v.IsError() {
					t.Errorf("%q: %v", call, v)
				}
				visit(info.Elems[9].Elems)
			}
		}
		visit(admin.Do("COMMAND").Elems)
		slices.Sort(open)
		if !slices.Equal(open, harmless) {
			t.Errorf("commands allowed to a tenant differ from harmless:\n%s", strings.Join(open, " "))
		}
	}, Region{Name: "eu", Nodes: 1})
}

func TestRestartedNodeServesNoPermissionThatWasRevokedWhileItWasDown(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		admin := c.Client("eu-1")
		defer admin.Close()
		c.WaitLevel(admin)
		admin.MustDo("ACL", "SETUSER", "bob", "on", ">pw", "~*", "+@all")
		c.Crash("eu-3")
		c.Wait("a write without eu-3", func() bool { return !admin.Do("SET", "up", "1").IsError() })
		admin.MustDo("ACL", "SETUSER", "bob", "-set")
		for _, peer := range []string{"eu-1", "eu-2"} { // so that its replica of the system group catches up late
			c.Net.Latency("eu-3", peer, 200*time.Millisecond)
		}
		c.Start("eu-3")
		bob := c.Client("eu-3")
		defer bob.Close()
		bob.MustDo("AUTH", "bob", "pw")
		for v := bob.Do("SET", "k", "v"); !strings.HasPrefix(v.Str, "NOPERM "); v = bob.Do("SET", "k", "v") {
			if !strings.HasPrefix(v.Str, "LOADING ") {
				t.Fatalf("SET = %v, want LOADING or NOPERM", v)
			}
			time.Sleep(time.Millisecond)
		}
	}, Region{Name: "eu", Nodes: 3})
}
