package integration

import "testing"

// TestEncodingSettingsApplyClusterWide checks that an encoding threshold set on one node, under either of its
// names, applies to every node and survives a restart.
func TestEncodingSettingsApplyClusterWide(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		client := c.Client("west-2")
		client.Do("HSET", "h", "a", "1", "b", "2")
		client.Do("SADD", "s", "1", "2")
		client.Do("ZADD", "z", "1", "a", "2", "bb")
		check := func(hash, set, zset string) {
			t.Helper()
			for _, name := range c.Names() {
				at := c.Client(name)
				for key, want := range map[string]string{"h": hash, "s": set, "z": zset} {
					if v := at.Do("OBJECT", "ENCODING", key); v.Str != want {
						t.Errorf("OBJECT ENCODING %s at %s = %q, want %q", key, name, v.Str, want)
					}
				}
				at.Close()
			}
		}
		check("listpack", "intset", "listpack")
		if v := client.Do("CONFIG", "SET", "hash-max-ziplist-entries", "1", "set-max-intset-entries", "1", "zset-max-listpack-value", "1b"); v.Str != "OK" {
			t.Fatalf("CONFIG SET = %+v, want OK", v)
		}
		check("hashtable", "hashtable", "skiplist")
		client.Close()
		at := c.Client("east-1")
		for _, name := range []string{"hash-max-ziplist-entries", "hash-max-listpack-entries", "zset-max-ziplist-value"} {
			if v := at.Do("CONFIG", "GET", name); len(v.Elems) != 2 || v.Elems[1].Str != "1" {
				t.Errorf("CONFIG GET %s: %+v", name, v)
			}
		}
		// Replies depend on hll-sparse-max-bytes, so CONFIG SET accepts only its fixed value.
		if v := at.Do("CONFIG", "SET", "hll-sparse-max-bytes", "3000"); v.Str != "OK" {
			t.Errorf("CONFIG SET to the fixed value = %+v, want OK", v)
		}
		if v := at.Do("CONFIG", "SET", "hll-sparse-max-bytes", "4000"); !v.IsError() {
			t.Errorf("CONFIG SET to another value = %+v, want an error", v)
		}
		at.Close()
		c.crashAll()
		c.StartAll()
		check("hashtable", "hashtable", "skiplist")
	}, twoByTwo...)
}
