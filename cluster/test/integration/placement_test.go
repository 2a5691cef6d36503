package integration

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"phonond/cluster/config"
)

// step is a command of an application written for standalone Redis, with Redis's reply.
type step struct{ command, want string }

// standaloneSteps are typical commands of such applications: caches, job queues and counters. "|" separates
// arguments. "!" marks commands whose keys span both regions if keys are spread over two.
var standaloneSteps = []step{
	{"RPUSH|celery|a|b", "2"},
	{"MULTI", "OK"}, {"LLEN|celery", "QUEUED"}, {"LLEN|unacked", "QUEUED"}, {"!EXEC", "[2 0]"},
	{"RPUSH|queue:default|job", "1"}, {"!BRPOP|queue:critical|queue:default|1", "[queue:default job]"},
	{"MULTI", "OK"}, {"INCRBY|stat:processed|1", "QUEUED"}, {"INCRBY|stat:processed:2026-12-18|1", "QUEUED"}, {"!EXEC", "[1 1]"},
	{"MSET|kv::kv:foo|1|kv::kv:foo2|2|kv::kv:m1|3", "OK"},
	{"MULTI", "OK"}, {"DEL|kv::kv:foo", "QUEUED"}, {"DEL|kv::kv:foo2", "QUEUED"}, {"DEL|kv::kv:m1", "QUEUED"}, {"!EXEC", "[1 1 1]"},
	{"!EVAL|return redis.call('INCR',KEYS[2])|2|bull:mail:wait|bull:mail:id", "1"},
	{"EVAL|return #redis.call('LRANGE',ARGV[1],0,-1)|0|celery", "2"},
	{"!EVAL|return #redis.call('LRANGE',ARGV[1],0,-1)|0|queue:low", "0"},
	{"MSET|LIMITER/1|1|LIMITER/2|2|LIMITER/3|3|LIMITER/4|4", "OK"},
	{"!EVAL|return #redis.call('keys',KEYS[1])|1|LIMITER*", "4"},
	{"!EVAL|return redis.call('dbsize')|0", "8"},
	{"!WATCH|celery|unacked", "OK"}, {"UNWATCH", "OK"},
	{"SADD|ids|2|1", "2"}, {"MSET|weight_1|5|weight_2|3", "OK"}, {"!SORT|ids|BY|weight_*", "[2 1]"},
	{"!RENAME|celery|unacked", "OK"}, {"LMOVE|unacked|done|LEFT|RIGHT", "a"},
	{"MULTI", "OK"}, {"FLUSHALL", "QUEUED"}, {"DBSIZE", "QUEUED"}, {"!EXEC", "[OK 0]"},
}

// TestStandaloneRedisWorkloadsRunOnAnyNode runs standaloneSteps with the default placement.
func TestStandaloneRedisWorkloadsRunOnAnyNode(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		for _, name := range c.Names() {
			cl := c.Client(name)
			for _, s := range standaloneSteps {
				if got := formatReply(cl.Do(strings.Split(strings.TrimPrefix(s.command, "!"), "|")...)); got != s.want {
					t.Errorf("%s: %s = %s, want %s", name, s.command, got, s.want)
				}
			}
			cl.Close()
		}
		c.CheckDigests()
	}, twoByTwo...)
}

// TestCrossRegionCommandsAreRejectedWithAdvice checks that with spread keys, the error names the keys that are
// in different regions and says what to do.
func TestCrossRegionCommandsAreRejectedWithAdvice(t *testing.T) {
	t.Parallel()
	withSpreadKeys(t, func(t *testing.T, c *Cluster) {
		cl := c.Client("east-1")
		defer cl.Close()
		for _, s := range standaloneSteps {
			command, rejected := strings.CutPrefix(s.command, "!")
			got := cl.Do(strings.Split(command, "|")...)
			if !rejected {
				if got.IsError() {
					t.Errorf("%s: %s", command, got.Str)
				}
				continue
			}
			redis := "CROSSSLOT Keys in request don't hash to the same slot: "
			if strings.Contains(got.Str, "the script runs in") {
				redis = "ERR Script attempted to access a non local key in a cluster node: "
			}
			if !strings.HasPrefix(got.Str, redis) || !strings.Contains(got.Str, "west") && !strings.Contains(got.Str, "several regions") ||
				!strings.Contains(got.Str, "{tag}") && !strings.Contains(got.Str, "by itself") {
				t.Errorf("%s: %s", command, formatReply(got))
			}
		}
	}, twoByTwo...)
}

// TestPlacementRulesAssignKeysToRegions places prefixes in one region or across all. Commands on a whole
// database must still find all keys.
func TestPlacementRulesAssignKeysToRegions(t *testing.T) {
	t.Parallel()
	rules := func(c *config.Config) {
		c.PlacementRules = config.Rules{{Prefix: "eu:", Region: "west"}, {Prefix: "jobs:"}}
	}
	withConfig(t, rules, func(t *testing.T, c *Cluster) {
		for _, name := range c.Names() {
			cl := c.Client(name)
			defer cl.Close()
			for i := range 20 {
				for _, prefix := range []string{"eu:", "jobs:", "other:"} {
					if v := cl.Do("SET", fmt.Sprint(prefix, i), name); v.Str != "OK" {
						t.Errorf("%s = %+v, want OK", name, v)
					}
				}
			}
			if n := cl.Do("DBSIZE").Int; n != 60 {
				t.Errorf("%s: DBSIZE = %d, want 60", name, n)
			}
			if n := len(cl.Do("KEYS", "*").Elems); n != 60 {
				t.Errorf("%s: KEYS returned %d keys, want 60", name, n)
			}
			var seen []string
			for cursor := ""; cursor != "0"; {
				page := cl.Do("SCAN", cursor, "COUNT", "7")
				for _, k := range page.Elems[1].Elems {
					seen = append(seen, k.Str)
				}
				cursor = page.Elems[0].Str
			}
			slices.Sort(seen)
			if len(slices.Compact(seen)) != 60 {
				t.Errorf("%s: SCAN returned %d keys, want 60 distinct ones", name, len(seen))
			}
			if v := cl.Do("EVAL", "return redis.call('GET', ARGV[1])", "0", "eu:1"); !strings.Contains(v.Str, `"eu:1" lives in west`) {
				t.Errorf("%s: %s", name, formatReply(v))
			}
			if v := cl.Do("EVAL", "return #redis.call('KEYS', ARGV[1])", "1", "eu:1", "eu:*"); v.Int != 20 {
				t.Errorf("%s: a script in the west found %s keys with the prefix eu:, want 20", name, formatReply(v))
			}
		}
	}, twoByTwo...)
}
