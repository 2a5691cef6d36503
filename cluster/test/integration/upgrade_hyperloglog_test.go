package integration

import (
	"strings"
	"testing"

	"phonond/redisproto/resp"
)

// TestHyperLogLogCommandsAreVersionGated checks that commands unknown to the first release stay out of the log
// until all nodes have confirmed support. In a new cluster they work from the start.
func TestHyperLogLogCommandsAreVersionGated(t *testing.T) {
	t.Parallel()
	const script = "return redis.call('PFADD', KEYS[1], 'a')"
	for _, level := range []int{0, 1} {
		withSetup(t, func(c *Cluster) { c.Level = level }, func(t *testing.T, c *Cluster) {
			client := c.Client("solo-1")
			defer client.Close()
			for _, args := range [][]string{{"PFADD", "k", "a"}, {"PFCOUNT", "k"}, {"EVAL", script, "1", "s"}} {
				v := client.Do(args...)
				if rejected := strings.HasPrefix(v.Str, resp.ErrVersionGated.Str); rejected != (level == 1) || !rejected && v.Int != 1 {
					t.Errorf("feature level %d: %q = %+v", level, args, v)
				}
			}
			c.WaitLevel(client)
			c.Wait("PFADD to be enabled", func() bool { return !client.Do("PFADD", "k", "b").IsError() })
			if v := client.Do("PFCOUNT", "k"); v.Int != int64(2-level) {
				t.Errorf("PFCOUNT = %+v", v)
			}
			c.CheckDigests()
		}, Region{"solo", 3})
	}
}
