package fsm

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"phonond/redisproto/resp"
)

// Small collections must be returned in a fixed order, as in Redis, independent of the cluster's hash seed.
func TestSmallCollectionsAreListedInOrder(t *testing.T) {
	r := newHarness(t)
	r.do("HSET", "h", "field0", "0", "field1", "1", "field2", "2")
	r.do("SADD", "s", "10", "9", "-1", "100")
	r.do("ZADD", "z", "3", "a", "1", "c", "2", "b", "1", "d")
	for _, c := range []struct {
		args []string
		want []string
	}{
		{[]string{"HKEYS", "h"}, []string{"field0", "field1", "field2"}},
		{[]string{"HVALS", "h"}, []string{"0", "1", "2"}},
		{[]string{"HGETALL", "h"}, []string{"field0", "0", "field1", "1", "field2", "2"}},
		{[]string{"HSCAN", "h", "0"}, []string{"0", "field0", "0", "field1", "1", "field2", "2"}},
		{[]string{"SMEMBERS", "s"}, []string{"-1", "9", "10", "100"}},
		{[]string{"SSCAN", "s", "0", "COUNT", "1"}, []string{"0", "-1", "9", "10", "100"}},
		{[]string{"ZSCAN", "z", "0"}, []string{"0", "c", "1", "d", "1", "b", "2", "a", "3"}},
	} {
		if got := strs(r.do(c.args...)); !slices.Equal(got, c.want) {
			t.Errorf("%q = %q, want %q", c.args, got, c.want)
		}
	}
}

// The test scans collections of 200 elements with COUNT 20, while other elements are added and removed.
func TestScanPaginatesOnlyNonCompactEncodings(t *testing.T) {
	for _, c := range []struct {
		scan, add, remove, name string
		size                    int // reply elements per member
		packed                  bool
	}{
		{scan: "SSCAN", add: "SADD", remove: "SREM", name: "member%d", size: 1},
		{scan: "SSCAN", add: "SADD", remove: "SREM", name: "%d", size: 1, packed: true},
		{scan: "ZSCAN", add: "ZADD", remove: "ZREM", name: "member%d", size: 2},
		{scan: "HSCAN", add: "HSET", remove: "HDEL", name: "field%d", size: 2, packed: true},
		{scan: "HSCAN", add: "HSET", remove: "HDEL", name: strings.Repeat("x", 65) + "%d", size: 2},
	} {
		r := newHarness(t)
		add := func(n int) {
			args := []string{c.add, "k", fmt.Sprint(n), fmt.Sprintf(c.name, n)}
			if c.add == "HSET" {
				args[2], args[3] = args[3], args[2]
			} else if c.add == "SADD" {
				args = append(args[:2], args[3])
			}
			r.do(args...)
		}
		for i := range 200 {
			add(i)
		}
		seen, cursor, calls := map[string]int{}, "0", 0
		for calls == 0 || cursor != "0" {
			reply := strs(r.do(c.scan, "k", cursor, "COUNT", "20"))
			if n := (len(reply) - 1) / c.size; !c.packed && n > 21 || c.packed && n != 200 {
				t.Fatalf("%s %s: unexpected page size %d", c.scan, c.name, n)
			}
			for i := 1; i < len(reply); i += c.size {
				seen[reply[i]]++
			}
			cursor, calls = reply[0], calls+1
			add(1000 + calls)
			r.do(c.remove, "k", fmt.Sprintf(c.name, 999+calls))
		}
		for i := range 200 {
			if name := fmt.Sprintf(c.name, i); seen[name] != 1 {
				t.Errorf("%s returned %s %d times, want once", c.scan, name, seen[name])
			}
		}
	}
}

// strs returns all strings in a reply.
func strs(v resp.Value) (list []string) {
	if v.Kind == resp.Bulk {
		return []string{v.Str}
	}
	for _, e := range v.Elems {
		list = append(list, strs(e)...)
	}
	return list
}
