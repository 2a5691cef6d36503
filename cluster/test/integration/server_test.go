package integration

import (
	"fmt"
	"strings"
	"testing"

	"phonond/scripts/harness/virtualtime"
)

// TestInfoHasFieldsThatToolsParse parses INFO as monitoring tools do, into sections of name:value lines.
func TestInfoHasFieldsThatToolsParse(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		cl := c.Client("east-1")
		defer cl.Close()
		cl.Do("SET", "a", "1")
		cl.Do("SELECT", "3")
		cl.Do("MSET", "b", "1", "c", "2")
		cl.Do("EXPIRE", "b", "100")
		parse := func(args ...string) map[string]map[string]string {
			all, section := map[string]map[string]string{}, ""
			text := cl.Do(append([]string{"INFO"}, args...)...).Str
			for line := range strings.SplitSeq(text, "\r\n") {
				name, isSection := strings.CutPrefix(line, "# ")
				key, value, isField := strings.Cut(line, ":")
				switch {
				case line == "":
				case isSection:
					section = strings.ToLower(name)
					all[section] = map[string]string{}
				case isField && section != "" && !strings.ContainsAny(value, "\r\n"):
					if _, twice := all[section][key]; twice {
						t.Errorf("INFO %v: duplicate field %s", args, key)
					}
					all[section][key] = value
				default:
					t.Errorf("INFO %v: malformed line %q", args, line)
				}
			}
			return all
		}
		full := parse("everything")
		for section, fields := range map[string][]string{
			"server":  {"redis_version", "redis_mode", "tcp_port", "uptime_in_seconds", "run_id", "process_id"},
			"clients": {"connected_clients", "blocked_clients", "maxclients"},
			"memory": {
				"used_memory", "used_memory_human", "used_memory_rss", "used_memory_peak", "maxmemory",
				"maxmemory_human", "maxmemory_policy", "mem_clients_normal", "mem_fragmentation_ratio",
			},
			"persistence": {"loading", "rdb_bgsave_in_progress", "rdb_last_save_time", "aof_enabled"},
			"stats": {
				"total_commands_processed", "instantaneous_ops_per_sec", "keyspace_hits", "keyspace_misses",
				"expired_keys", "evicted_keys", "pubsub_channels", "pubsub_patterns", "latest_fork_usec", "sync_full",
			},
			"replication":  {"role", "connected_slaves", "master_repl_offset"},
			"cpu":          {"used_cpu_sys", "used_cpu_user"},
			"commandstats": {"cmdstat_mset", "cmdstat_select"},
			"latencystats": {"latency_percentiles_usec_mset"},
			"cluster":      {"cluster_enabled"},
			"phonond":      {"node", "region", "cluster_id", "group_system"},
			"keyspace":     {"db0", "db3"},
		} {
			for _, f := range fields {
				if full[section][f] == "" {
					t.Errorf("INFO lacks %s in %s: %v", f, section, full[section])
				}
			}
			one := parse(strings.ToUpper(section))
			if len(one) != 1 || len(one[section]) < len(fields) {
				t.Errorf("INFO %s = %v, want only that section", section, one)
			}
		}
		if got := full["keyspace"]; got["db0"] != "keys=1,expires=0,avg_ttl=0" || got["db3"] != "keys=2,expires=1,avg_ttl=100000" || len(got) != 2 {
			t.Errorf("keyspace: %v", got)
		}
		if r, e := full["replication"]["role"], full["cluster"]["cluster_enabled"]; r != "master" || e != "0" {
			t.Errorf("role = %q, cluster_enabled = %q; want master and 0, as on a standalone server", r, e)
		}
		usual := parse()
		if usual["commandstats"] != nil || usual["keyspace"] == nil || len(parse("default")) != len(usual) || len(parse("all")) != len(full) {
			t.Errorf("default INFO has %d of %d sections, want keyspace but not commandstats", len(usual), len(full))
		}
		if two := parse("server", "memory"); len(two) != 2 {
			t.Errorf("INFO server memory has %d sections, want 2", len(two))
		}
		if none := parse("nosuch"); len(none) != 0 {
			t.Errorf("INFO nosuch: %v", none)
		}
	}, twoByTwo...)
}

// TestNodeRepliesLoadingUntilClusterForms checks that a node that cannot reach its peers replies LOADING, but
// executes commands that need no cluster.
func TestNodeRepliesLoadingUntilClusterForms(t *testing.T) {
	t.Parallel()
	virtualtime.Test(t, func(t *testing.T) {
		c := New(t, Region{"east", 2}, Region{"west", 1})
		c.Start("east-1")
		cl := c.Client("east-1")
		for _, args := range [][]string{{"SET", "k", "v"}, {"GET", "k"}, {"XLEN", "s"}, {"DBSIZE"}, {"PHONON.GROUPS"}, {"PHONON.STATUS"}} {
			if v := cl.Do(args...); !strings.HasPrefix(v.Str, "LOADING ") {
				t.Errorf("%v before the cluster has formed = %+v, want LOADING", args, v)
			}
		}
		if v := cl.Do("INFO"); !strings.Contains(v.Str, "loading:1") {
			t.Errorf("INFO: %+v", v)
		}
		c.Start("east-2")
		c.Start("west-1")
		c.WaitReady(c.Names()...)
		if v := cl.Do("SET", "k", "v"); v.Str != "OK" {
			t.Errorf("SET after the start = %+v, want OK", v)
		}
		if v := cl.Do("INFO"); !strings.Contains(v.Str, "loading:0") || !strings.Contains(v.Str, fmt.Sprintf("tcp_port:%d", respPort)) {
			t.Errorf("INFO after the start: %+v", v)
		}
		cl.Close()
		c.Close()
	})
}

// TestMaxMemoryRejectsOnlyAllocatingCommands checks that a leader above maxmemory still executes commands that
// do not allocate, whichever node the client is connected to.
func TestMaxMemoryRejectsOnlyAllocatingCommands(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		cl := c.Client(c.Leader("east"))
		defer cl.Close()
		cl.Do("SET", "a", "1")
		limit := func(value string) {
			for _, name := range c.Names() {
				admin := c.Client(name)
				admin.MustDo("CONFIG", "SET", "maxmemory", value)
				admin.Close()
			}
		}
		const oom = "OOM command not allowed when used memory > 'maxmemory'."
		limit("1kb")
		c.Wait("writes to fail with OOM", func() bool { return cl.Do("SET", "a", "2").Str == oom })
		for _, step := range [][2]string{
			{"GET a", "1"}, {"INCR n", oom}, {"MSET a 1 b 2", oom}, {"EXPIRE a 100", ""}, {"MULTI", "OK"}, {"GET a", "QUEUED"}, {"SET a 3", oom},
			{"EXEC", "EXECABORT Transaction discarded because of previous errors."}, {"DEL a", ""}, {"GET a", ""},
		} {
			if v := cl.Do(strings.Fields(step[0])...); v.Str != step[1] {
				t.Errorf("%s: %+v", step[0], v)
			}
		}
		// The client's node has free memory, but the leader rejects the transaction.
		far := c.Client("west-2")
		defer far.Close()
		for _, want := range []string{"EXECABORT Transaction discarded because of: " + oom, ""} {
			if want == "" {
				limit("0")
				c.Wait("writes to succeed", func() bool { return !cl.Do("SET", "a", "2").IsError() })
			}
			far.Do("MULTI")
			if v := far.Do("SET", "a", "2"); v.Str != "QUEUED" {
				t.Errorf("SET in MULTI on another node = %+v, want QUEUED", v)
			}
			if v := far.Do("EXEC"); v.Str != want {
				t.Errorf("EXEC at another node: %+v, want %q", v, want)
			}
		}
	}, twoByTwo...)
}

// TestNodeReportsStandaloneModeByDefault checks that a node does not claim to be a Redis Cluster, and that a
// Redis Cluster client still finds the leader.
func TestNodeReportsStandaloneModeByDefault(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		for _, name := range c.Names() {
			cl := c.Client(name)
			if v := cl.Do("CLUSTER", "NODES"); v.Str != "ERR This instance has cluster support disabled" {
				t.Errorf("CLUSTER NODES = %+v, want ERR This instance has cluster support disabled", v)
			}
			if v := cl.Do("CLUSTER", "INFO"); v.Str != "cluster_enabled:0\r\n" {
				t.Errorf("CLUSTER INFO = %+v, want cluster_enabled:0\r\n", v)
			}
			if text := cl.Do("INFO").Str; !strings.Contains(text, "redis_mode:standalone\r\n") || !strings.Contains(text, "cluster_enabled:0\r\n") {
				t.Errorf("INFO: %s", text)
			}
			slots := cl.Do("CLUSTER", "SLOTS").Elems
			if len(slots) != 1 || slots[0].Elems[0].Int != 0 || slots[0].Elems[1].Int != 16383 || slots[0].Elems[2].Elems[0].Str != c.Leader("east") {
				t.Errorf("CLUSTER SLOTS: %+v", slots)
			}
			cl.Close()
		}
	}, twoByTwo...)
}
