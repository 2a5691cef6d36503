package mirrortoredis

import (
	"fmt"
	"maps"
	"slices"
	"testing"

	"phonond/scripts/harness/proctest"
)

// verified compares the target with the cluster, and fails the test if they differ.
func verified(t *testing.T, m *mirror) Comparison {
	t.Helper()
	c := verifyGroups(t, m)[0]
	if !c.Equal() {
		t.Fatalf("comparison = %+v, want no differences", c)
	}
	return c
}

func TestVerifyReportsDataKeysThatSettingsDoNotCopy(t *testing.T) {
	t.Parallel()
	c := newCluster(t)
	add := func(db int, resource string) {
		c.do(db, "REF.ACQUIRE", resource, "worker")
		c.do(db, "SET", resource, "1")
	}
	add(0, "User.1")
	add(0, "views_alice")
	add(0, "scratch_alice")
	add(1, "door.lock")
	add(2, "User.2")
	add(3, "a[1]_b")
	c.do(4, "HSET", "phonon_legacy.nodelist", "process", "1766000000") // phonon's hash of the processes that reference the key legacy
	c.do(4, "SET", "legacy", "1")
	for i := range 3 * pageSize {
		add(5, fmt.Sprint("User.", i))
	}
	c.do(0, "SET", "unreferenced", "1")
	c.do(0, "REF.ACQUIRE", "empty", "worker")
	c.do(0, "REF.ACQUIRE", "list", "worker")
	c.do(0, "RPUSH", "list", "1")

	m, _ := c.start("a", Target{
		Addresses: []string{proctest.RunRedis(t)},
		Databases: map[int]int{0: 0, 1: 1, 4: 4},
		Exclude:   []string{"scratch_*"},
	})
	got := verified(t, m)
	want := []string{
		`database 0, "views_alice": add a pattern such as "views_*" to include`,
		`database 1, "door.lock": keys with such a name are never copied: rename the resource`,
		`database 2, "User.2": add database 2 to databases`,
		`database 3, "a[1]_b": add database 3 to databases, and a pattern such as "a*" to include`,
		`database 4, "legacy": add a pattern such as "legacy*" to include`,
	}
	if got.Uncovered != uint64(len(want)+3*pageSize) || len(got.UncoveredExamples) != len(want)+maxUncovered ||
		!slices.Equal(got.UncoveredExamples[:len(want)], want) {
		t.Errorf("Uncovered = %d with examples %q, want %d starting with %q", got.Uncovered, got.UncoveredExamples, len(want)+3*pageSize, want)
	}
}

// A wildcard include pattern copies the data but not phonon's own keys, both initially and for later changes.
func TestWildcardIncludeCopiesDataButNotPhononInternalKeys(t *testing.T) {
	t.Parallel()
	addr := proctest.RunRedis(t)
	c := newCluster(t)
	var want []string
	write := func(db int) {
		for _, resource := range []string{"phonon_0f8fad5b-d9cb-469f-a165-70867728950e", "phonon_Update.receipt.1", "views_{alice}"} {
			c.do(db, "REF.ACQUIRE", resource, "worker")
			c.do(db, "REF.TOUCH", resource, "worker", "MODIFIED")
			c.do(db, "SET", resource, "1")
			want = append(want, fmt.Sprint(db, " ", resource))
		}
		c.do(db, "SET", "phonon_{phonon_Update.receipt.1}.receipt.worker", "1", "NX", "PX", "600000")
		c.do(db, "SET", "phonon_views_{alice}.receipt.worker", "1", "NX", "PX", "600000")
		c.do(db, "SADD", "phonon_11111111-d9cb-469f-a165-70867728950e", "User.1")
	}
	write(0)
	m, r := c.start("a", Target{Addresses: []string{addr}, Include: []string{"*"}})
	verified(t, m)
	write(1)
	r.follow(0)
	verified(t, m)
	if got := slices.Sorted(maps.Keys(targetContents(t, addr))); !slices.Equal(got, want) {
		t.Errorf("the target has %q, want %q", got, want)
	}
}

// The mirror recopies all keys if the target stores a different checksum of the settings.
func TestMirrorResyncsAfterUpgradeOnlyIfNewReleaseCopiesMoreKeys(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		include, released string // an include pattern, and the settings checksum that release 0.2.1 computes for it
		resync            bool
	}{
		{"*.*", "17iky544jonpp", false},
		{"*", "306htoawn6fp9", true},
	} {
		target := Target{Include: []string{tt.include}}
		if got := target.selection(nil); (got != tt.released) != tt.resync {
			t.Errorf("include %s: checksum = %s, released %s, want changed = %v", tt.include, got, tt.released, tt.resync)
		}
	}
}
