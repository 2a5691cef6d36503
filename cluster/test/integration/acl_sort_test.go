package integration

import (
	"strings"
	"testing"

	"phonond/scripts/harness/virtualtime"
)

func TestSortNeedsWriteAccessToItsDestination(t *testing.T) {
	t.Parallel()
	virtualtime.Test(t, func(t *testing.T) {
		c := New(t, Region{Name: "us", Nodes: 1})
		defer c.Close()
		c.StartAll()
		conn := c.Client("us-1")
		defer conn.Close()
		conn.Do("RPUSH", "{a}list", "1")
		conn.Do("ACL", "SETUSER", "reader", "on", ">secret", "+@all", "%R~*", "~{a}own", "~by")
		conn.Do("AUTH", "reader", "secret")
		if v := conn.Do("SORT", "{a}list", "STORE", "by", "STORE", "{a}other"); !strings.HasPrefix(v.Str, "NOPERM") {
			t.Errorf("a second STORE into a read-only key: got %v, want NOPERM", v)
		}
		for _, option := range []string{"BY", "GET"} {
			if v := conn.Do("SORT", "{a}list", option, "{a}w*", "STORE", "{a}own"); v.Int != 1 {
				t.Errorf("%s into a writable key: got %v, want 1", option, v)
			}
			if v := conn.Do("SORT", "{a}list", option, "{a}w*", "STORE", "{a}other"); !strings.HasPrefix(v.Str, "NOPERM") {
				t.Errorf("%s into a read-only key: got %v, want NOPERM", option, v)
			}
		}
	})
}
