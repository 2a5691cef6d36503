package integration

import (
	"slices"
	"strings"
	"testing"

	"phonond/redisproto/command"
	"phonond/redisproto/resp"
	"phonond/scripts/harness/proctest"
	"phonond/scripts/harness/virtualtime"
)

// TestEveryRedisCommandIsImplementedOrListedAsMissing compares a node's commands with those of a real Redis. An
// unimplemented command must be in command.Missing, and get Redis's reply to an unknown command.
func TestEveryRedisCommandIsImplementedOrListedAsMissing(t *testing.T) {
	t.Parallel()
	addr := proctest.RunRedis(t)
	list, err := proctest.Call(addr, "COMMAND", "LIST")
	if err != nil {
		t.Fatal(err)
	}
	listed := map[string]bool{}
	for _, a := range command.Missing {
		for _, name := range a.Commands {
			if listed[name] {
				t.Errorf("%s is listed twice", name)
			}
			listed[name] = true
		}
	}
	withCluster(t, func(t *testing.T, c *Cluster) {
		c.WaitReady("east-1")
		cl := c.Client("east-1")
		var ours []string
		for _, e := range cl.Do("COMMAND", "LIST").Elems {
			ours = append(ours, e.Str)
		}
		for _, e := range list.Elems {
			container, _, _ := strings.Cut(e.Str, "|")
			if there, missing := slices.Contains(ours, e.Str), listed[e.Str] || listed[container]; there == missing {
				t.Errorf("%s: implemented = %v, listed as missing = %v; want exactly one", e.Str, there, missing)
			}
		}
		for name := range listed {
			if !slices.ContainsFunc(list.Elems, func(e resp.Value) bool { return e.Str == name }) {
				t.Errorf("%s is not a Redis command", name)
			}
			args := strings.Split(name, "|")
			want := "ERR unknown command '" + name + "', with args beginning with: "
			if len(args) == 2 {
				want = "ERR unknown subcommand '" + args[1] + "'. Try " + strings.ToUpper(args[0]) + " HELP."
			}
			if got := cl.Do(args...); got.Kind != resp.Error || got.Str != want {
				t.Errorf("%s = %+v, want %s", name, got, want)
			}
		}
	}, Region{"east", 1})
}

// Users that were written for Redis must load, although they name commands that phonond lacks.
func TestACLRulesMayNameMissingCommands(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		c := New(t, Region{"us", 1})
		defer c.Close()
		c.StartAll()
		root := c.Client("us-1")
		defer root.Close()
		for _, set := range command.Missing {
			for _, name := range set.Commands {
				if v := root.Do("ACL", "SETUSER", "joe", "+"+name, "-"+name); v.IsError() {
					t.Errorf("%s: %s", name, v.Str)
				}
			}
		}
		if v := root.Do("ACL", "SETUSER", "joe", "-cluster|rest"); !v.IsError() {
			t.Error("a mistyped subcommand was accepted")
		}
	})
}
