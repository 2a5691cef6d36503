package integration

import (
	"strings"
	"testing"
)

// The client's node has used a session in the key's group, but the client has closed it, and may have opened it again
// through another node.
func TestPipelineUsesASessionThatWasReopenedElsewhere(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		one, two := c.Client("west-1"), c.Client("west-2")
		defer one.Close()
		defer two.Close()
		c.WaitLevel(one)
		c.Place(one, "PREFIX", "a", "west")
		var id string
		acquire := func(key string) []string { return []string{"LOCK.ACQUIRE", key, "me", "0", "SESSION", id} }
		useAndClose := func() {
			id = one.Do("SESSION.OPEN", "60000", "ID", "worker").Str
			one.MustDo(acquire("{a}first")...)
			two.MustDo("SESSION.CLOSE", id)
		}

		useAndClose()
		if got := one.Pipeline(acquire("{a}1"), []string{"GET", "{a}1"}); !strings.HasPrefix(got[0].Str, "NOSESSION ") {
			t.Errorf("with a closed session, LOCK.ACQUIRE = %q", flatten(got[0]))
		}

		useAndClose()
		two.MustDo("SESSION.OPEN", "60000", "ID", "worker")
		if got := one.Pipeline(acquire("{a}2"), []string{"GET", "{a}2"}); got[0].IsError() || got[1].Str != "me" {
			t.Errorf("LOCK.ACQUIRE = %q, and the GET behind it = %q; want a grant and its owner", flatten(got[0]), flatten(got[1]))
		}

		useAndClose()
		two.MustDo("SESSION.OPEN", "60000", "ID", "worker")
		if got := one.Pipeline(acquire("{a}3"), acquire("{a}4")); got[0].IsError() || got[1].IsError() || got[0].Elems[0].Int > got[1].Elems[0].Int {
			t.Errorf("two acquisitions got %q and %q", flatten(got[0]), flatten(got[1]))
		}
	}, twoByTwo...)
}
