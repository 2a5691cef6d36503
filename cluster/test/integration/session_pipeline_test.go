package integration

import (
	"strings"
	"testing"
)

// The client's node believes that a session is open in the key's group, but the client has closed it, and may have
// opened it again through another node.
func TestCommandThatFindsItsSessionMissingIsNotResentBehindLaterOnes(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		one, two := c.Client("west-1"), c.Client("west-2")
		defer one.Close()
		defer two.Close()
		c.waitLevel(one)
		c.place(one, "PREFIX", "a", "west")
		var id string
		acquire := func(key string) []string { return []string{"LOCK.ACQUIRE", key, "me", "0", "SESSION", id} }
		useAndClose := func() {
			id = one.Do("SESSION.OPEN", "60000", "ID", "worker").Str
			one.mustDo(acquire("{a}first")...)
			two.mustDo("SESSION.CLOSE", id)
		}

		useAndClose()
		if got := one.Pipeline(acquire("{a}1"), []string{"GET", "{a}1"}); !strings.HasPrefix(got[0].Str, "NOSESSION ") {
			t.Errorf("with a closed session, LOCK.ACQUIRE = %q", flatten(got[0]))
		}

		useAndClose()
		two.mustDo("SESSION.OPEN", "60000", "ID", "worker")
		if got := one.Pipeline(acquire("{a}2"), []string{"GET", "{a}2"}); !strings.HasPrefix(got[0].Str, "TRYAGAIN ") || one.Do("EXISTS", "{a}2").Int != 0 {
			t.Errorf("LOCK.ACQUIRE = %q, and the GET behind it = %q; want TRYAGAIN and no lock", flatten(got[0]), flatten(got[1]))
		}
		one.mustDo(acquire("{a}2")...)

		useAndClose()
		two.mustDo("SESSION.OPEN", "60000", "ID", "worker")
		if got := one.Pipeline(acquire("{a}3"), acquire("{a}4")); got[0].IsError() || got[1].IsError() || got[0].Elems[0].Int > got[1].Elems[0].Int {
			t.Errorf("two commands that can both be resent got %q and %q", flatten(got[0]), flatten(got[1]))
		}
	}, twoByTwo...)
}
