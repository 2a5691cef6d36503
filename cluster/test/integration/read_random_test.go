package integration

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"phonond/redisproto/resp"
)

// TestRandomMemberCommandsVaryOnEveryReadPath checks that random choices are independent on every read path, both for
// collections that are read in place and for those read from a copy of the state.
func TestRandomMemberCommandsVaryOnEveryReadPath(t *testing.T) {
	t.Parallel()
	const draws = 20 // each draw picks from 200 or more elements, so ten repeats have a probability below 1e-8
	withCluster(t, func(t *testing.T, c *Cluster) {
		client, readOnly := c.Client("solo-1"), c.Client("solo-2")
		defer client.Close()
		defer readOnly.Close()
		c.Transfer("solo", "solo-1")
		readOnly.run("READONLY")
		each := func(client *Client, commands ...string) (replies []resp.Value) {
			for range draws {
				replies = append(replies, client.run(commands...))
			}
			return replies
		}
		exec := func(before []string, commands ...string) []resp.Value {
			replies := client.run(slices.Concat(before, slices.Repeat(commands, draws), []string{"EXEC"})...).Elems
			return replies[max(len(replies)-draws, 0):]
		}
		script := func(command string) string {
			return "redis.call('" + strings.ReplaceAll(command, " ", "','") + "')"
		}
		paths := map[string]func(command string) []resp.Value{
			"leader":   func(command string) []resp.Value { return each(client, command) },
			"READONLY": func(command string) []resp.Value { return each(readOnly, command) },
			"scripts":  func(command string) []resp.Value { return each(client, "EVAL_RO return("+script(command)+") 0") },
			"one script": func(command string) []resp.Value {
				return client.run("EVAL return{" + strings.Repeat(script(command)+",", draws) + "} 0").Elems
			},
			"transaction":         func(command string) []resp.Value { return exec([]string{"MULTI"}, command) },
			"watched transaction": func(command string) []resp.Value { return exec([]string{"WATCH n", "MULTI"}, command) },
			"writing transaction": func(command string) []resp.Value { return exec([]string{"MULTI", "INCR n"}, command) },
			"writing pipeline": func(command string) []resp.Value {
				return client.Pipeline(append([][]string{{"INCR", "n"}}, slices.Repeat([][]string{strings.Fields(command)}, draws)...)...)[1:]
			},
		}
		writes := 0
		for _, size := range []int{200, 1500} {
			var members, pairs strings.Builder
			for i := range size {
				fmt.Fprint(&members, " ", i)
				fmt.Fprint(&pairs, " ", i, " ", i)
			}
			readOnly.run("SADD s"+members.String(), "HSET h"+pairs.String(), "ZADD z"+pairs.String(), "MSET"+pairs.String())
			for _, command := range []string{"SRANDMEMBER s", "HRANDFIELD h", "ZRANDMEMBER z", "RANDOMKEY"} {
				for name, draw := range paths {
					seen := map[string]bool{}
					for _, v := range draw(command) {
						seen[v.Str] = true
					}
					if len(seen) <= draws/2 {
						t.Errorf("%s, %s of %d elements: only %d distinct results in %d calls", name, command, size, len(seen), draws)
					}
				}
				writes += 2
			}
		}
		if got := client.run("GET n").Str; got != fmt.Sprint(writes) {
			t.Errorf("the counter is %s after %d increments", got, writes)
		}
		c.CheckDigests()
	}, Region{"solo", 3})
}
