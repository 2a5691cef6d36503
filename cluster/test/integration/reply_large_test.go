package integration

import (
	"slices"
	"strings"
	"testing"

	"phonond/redisproto/resp"
)

// TestPipelinedReadsAfterWriteBypassRaftLog checks that a pipeline that reads much data after a write gets all
// replies in order.
func TestPipelinedReadsAfterWriteBypassRaftLog(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		old, changed := strings.Repeat("o", 100<<10), strings.Repeat("n", 100<<10)
		for _, via := range []string{c.Leader("east"), c.Leader("west")} {
			client := c.Client(via)
			client.Do("SET", "{k}big", old)
			commands := [][]string{{"GET", "{k}big"}, {"SET", "{k}z", "1"}}
			for range 20 {
				commands = append(commands, []string{"GET", "{k}big"})
			}
			commands = append(commands, []string{"SET", "{k}big", changed}, []string{"GET", "{k}big"}, []string{"INCR", "{k}z"})
			for i, v := range client.Pipeline(commands...) {
				want := resp.Str(old)
				switch {
				case commands[i][0] == "SET":
					want = resp.OK
				case commands[i][0] == "INCR":
					want = resp.Int(2)
				case i == len(commands)-2:
					want = resp.Str(changed)
				}
				if v.Kind != want.Kind || v.Str != want.Str || v.Int != want.Int {
					t.Errorf("command %d (%s): unexpected reply of kind %d, %d bytes, integer %d", i, commands[i][0], v.Kind, len(v.Str), v.Int)
				}
			}
			client.Close()
		}
		c.CheckDigests()
	}, twoByTwo...)
}

// TestLargeRepliesArriveInChunks checks that a large reply arrives in chunks. The replies of a read-only
// transaction must fit in one frame; if they do not, only that client gets an error, not others that share the
// peer connection.
func TestLargeRepliesArriveInChunks(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		key := c.keyIn("east")
		client := c.Client("west-1")
		defer client.Close()
		client.Do("SET", key, strings.Repeat("v", 1<<20))
		mget := func(n int) []string { return append([]string{"MGET"}, slices.Repeat([]string{key}, n)...) }
		if v := client.Do(mget(70)...); len(v.Elems) != 70 || len(v.Elems[69].Str) != 1<<20 {
			t.Errorf("MGET of 70 MiB: kind %d, %d elements, %.80s", v.Kind, len(v.Elems), v.Str)
		}
		client.Do("MULTI")
		client.Do(mget(35)...)
		client.Do(mget(35)...)
		if v := client.Do("EXEC"); !strings.HasPrefix(v.Str, "ERR the replies exceed the 64 MiB") {
			t.Errorf("EXEC of 70 MiB: kind %d, %d elements, %.80s", v.Kind, len(v.Elems), v.Str)
		}
		if v := client.Do("STRLEN", key); v.Int != 1<<20 {
			t.Errorf("STRLEN afterwards: %+v", v)
		}
	}, twoByTwo...)
}
