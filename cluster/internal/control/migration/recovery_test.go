package migration_test

import (
	"bytes"
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"phonond/cluster/config"
	"phonond/cluster/internal/control/migration"
	"phonond/cluster/internal/group"
	"phonond/cluster/internal/group/groupapi"
	"phonond/cluster/test/clustertest"
	"phonond/cmd/phononctl/backup"
	"phonond/fsm"
	"phonond/fsm/oplog"
)

// stepTracer signals when the leader of the group west has applied some commands, in order.
type stepTracer struct {
	mu       sync.Mutex
	commands []string // those that are still to come
	applied  chan struct{}
}

func (*stepTracer) Submitted(groupapi.Request) func(error) { return func(error) {} }

func (*stepTracer) Recovered(fsm.Snapshot) {}

func (s *stepTracer) Applying(_ fsm.Position, e *oplog.Entry, state raft.RaftState, _ uint64) func() {
	return func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		for _, r := range e.Requests {
			for _, c := range r.Calls {
				if state != raft.Leader || len(s.commands) == 0 || string(c.Args[0]) != s.commands[0] {
					continue
				}
				s.commands = s.commands[1:]
				if len(s.commands) == 0 {
					close(s.applied)
				}
			}
		}
	}
}

// interruptedMigration is a cluster of 2+2 nodes in which one group loses its home region while the resource eu:r and
// the string eu:s migrate from east to west. The resource has the update A, and a reference of the process "holder".
type interruptedMigration struct {
	*clustertest.Cluster
	lost     string // the group
	survivor string // the node with its only replica elsewhere
	admin    *clustertest.Client
	session  string
	step     *stepTracer
}

var untilLoad, untilOpen = []string{fsm.MoveLoad}, []string{fsm.MoveLoad, "move.open"}

func withInterruptedMigration(t *testing.T, lost string, steps []string, test func(t *testing.T, r *interruptedMigration)) {
	t.Helper()
	step := &stepTracer{commands: steps}
	clustertest.RunWithSetup(t, func(c *clustertest.Cluster) {
		step.applied = make(chan struct{}) // in the bubble, so that time passes while the test waits
		c.Net.Latency("east", "west", migrationRTT)
		c.Instrument = func(conf *group.Config) {
			if conf.Name == "west" {
				conf.Tracer = step
			}
		}
	}, func(t *testing.T, c *clustertest.Cluster) {
		spared := map[string]string{"east": "west", "west": "east"}[lost]
		survivor, other := spared+"-1", spared+"-2"
		if !slices.Contains(c.Voters(lost), survivor) {
			survivor, other = other, survivor
		}
		c.Transfer(spared, other)
		r := &interruptedMigration{Cluster: c, lost: lost, survivor: survivor, admin: c.Client(other), step: step}
		defer r.admin.Close()
		c.WaitLevel(r.admin)
		r.session = r.admin.Do("SESSION.OPEN", "3600000").Str
		r.admin.MustDo("SET", "eu:s", "old")
		r.admin.MustDo("REF.ACQUIRE", "eu:r", "holder", "SESSION", r.session)
		r.merge("A")
		c.CheckDigests()
		test(t, r)
	}, twoByTwo...)
}

// migrateUntilStep starts the migration, and returns when the traced step has been applied.
func (r *interruptedMigration) migrateUntilStep() {
	r.admin.MustDo("PHONON.PLACE", "PREFIX", "eu:", "west")
	select {
	case <-r.step.applied:
	case <-time.After(time.Minute):
		r.T().Fatal("the migration has not reached the step")
	}
}

// loseAndRecover crashes the lost group's region, and recovers the groups that have no quorum then.
func (r *interruptedMigration) loseAndRecover() {
	r.Net.Cut("east", "west")
	r.Crash(r.lost + "-1")
	r.Crash(r.lost + "-2")
	r.Start(r.survivor)
	if r.lost == "east" {
		r.Recover(r.admin, "system")
	}
	r.Recover(r.admin, r.lost)
}

// bringBack restarts the lost region, without which keys have no replica outside their new one.
func (r *interruptedMigration) bringBack() {
	r.Net.HealAll()
	r.Start(r.lost + "-1")
	r.Start(r.lost + "-2")
}

// merge adds an update to the resource.
func (r *interruptedMigration) merge(update string, options ...string) {
	r.T().Helper()
	r.admin.MustDo("REF.ACQUIRE", "eu:r", update, "SESSION", r.session)
	payload, digest := r.admin.Do("GET", "eu:r").Str, ""
	if payload != "" {
		digest = fmt.Sprintf("%x", sha256.Sum256([]byte(payload)))
	}
	v := r.admin.Do(append([]string{"REF.MERGE", "eu:r", update, digest, payload + update, "NOCLAIM"}, options...)...)
	if len(v.Elems) == 0 || v.Elems[0].Str != "merged" {
		r.T().Fatalf("merge %s: %+v", update, v)
	}
}

// guardedTable is a database that skips the generations up to the last one stored.
type guardedTable struct {
	generation int64
	updates    string
}

// storeWith merges a last update, and stores all of the resource's records.
func (r *interruptedMigration) storeWith(update string, table *guardedTable) {
	r.T().Helper()
	r.merge(update, "COMPLETE")
	for {
		claim := r.admin.Do("REF.CLAIM", "eu:r", "worker", "SESSION", r.session).Elems
		if len(claim) < 5 || claim[0].Str != "claimed" {
			return
		}
		if claim[1].Int > table.generation {
			table.generation, table.updates = claim[1].Int, table.updates+claim[4].Str
		}
		r.admin.MustDo("REF.DONE", "eu:r", fmt.Sprint(claim[2].Int))
	}
}

// renewSession replaces the session, which a recovery may have ended.
func (r *interruptedMigration) renewSession() {
	r.Wait("a session", func() bool {
		v := r.admin.Do("SESSION.OPEN", "3600000")
		r.session = v.Str
		return !v.IsError()
	})
}

// The target has loaded the keys, and the source's survivor has not seen them closed.
func TestRecoveredSourceOverridesWhatItsLostReplicasHaveSent(t *testing.T) {
	t.Parallel()
	withInterruptedMigration(t, "east", untilLoad, func(t *testing.T, r *interruptedMigration) {
		r.Crash(r.survivor)
		r.migrateUntilStep()
		r.loseAndRecover()
		r.Wait("the source to serve its keys", func() bool { return r.admin.Do("DEL", "eu:s").Int == 1 })
		r.bringBack()
		r.WaitMigrated(r.admin)
		if v := r.admin.Do("EXISTS", "eu:s"); v.Int != 0 {
			t.Error("a key that was deleted after the recovery is back")
		}
		var table guardedTable
		r.renewSession()
		r.storeWith("B", &table)
		if table.updates != "AB" {
			t.Errorf("the database has the updates %q, want AB", table.updates)
		}
	})
}

// The target's lost replicas have opened the keys and ended a generation, and its survivor has only loaded them.
func TestRecoveredTargetIssuesNoStoredGenerationAgain(t *testing.T) {
	t.Parallel()
	for _, cancel := range []bool{false, true} {
		t.Run(fmt.Sprint("cancel=", cancel), func(t *testing.T) {
			t.Parallel()
			withInterruptedMigration(t, "west", untilOpen, func(t *testing.T, r *interruptedMigration) {
				r.migrateUntilStep()
				r.Crash(r.survivor)
				var table guardedTable
				r.storeWith("B", &table)
				if cancel {
					r.Crash("west-1") // so that the cancellation waits for the recovery
					r.Crash("west-2")
					r.Start(r.survivor)
					r.Wait("the cancellation", func() bool { return !r.admin.Do("PHONON.PLACE", "CANCEL").IsError() })
					r.Recover(r.admin, "west")
				} else {
					r.loseAndRecover()
				}
				r.WaitMigrated(r.admin)
				r.renewSession()
				r.storeWith("C", &table)
				if table.updates != "ABC" {
					t.Errorf("the database has the updates %q, want ABC", table.updates)
				}
			})
		})
	}
}

// The source has given up waiting for the target's survivor, and has deleted its copies of the first chunk.
func TestBackupAfterRecoveryOfTargetHasMigratedKeys(t *testing.T) {
	t.Parallel()
	withInterruptedMigration(t, "west", untilOpen, func(t *testing.T, r *interruptedMigration) {
		for i := range migrationKeys {
			r.admin.MustDo("SET", fmt.Sprint("eu:", i), migrationPayload)
		}
		r.admin.MustDo("PHONON.PLACE", "RATE", "1kb") // so that no second chunk follows
		keys := r.KeysIn(r.admin, "east")
		r.migrateUntilStep()
		r.Crash(r.survivor)
		r.admin.MustDo("PHONON.PLACE", "PAUSE")
		r.Wait("the source to delete its copies", func() bool { return r.KeysIn(r.admin, "east") < keys })
		r.loseAndRecover()
		operator, err := r.Operator(r.survivor, 0)
		if err != nil {
			t.Fatal(err)
		}
		defer operator.Close()
		var file bytes.Buffer
		r.Wait("a backup", func() bool {
			file.Reset()
			_, err := (&backup.Job{Client: backup.ClientOf(operator)}).Create(t.Context(), &file)
			return err == nil
		})
		if saved := keysInBackup(t, &file); saved != keys {
			t.Errorf("the backup has %d keys, want %d", saved, keys)
		}
	})
}

func keysInBackup(t *testing.T, file *bytes.Buffer) int {
	t.Helper()
	var counts fsm.BackupCounts
	if err := backup.Read(file, func(backup.Group) {}, func(b fsm.Block) error { return b.Count(&counts) }); err != nil {
		t.Fatal(err)
	}
	return counts.Keys
}

// outlastPartition is needed because a migration takes about seven seconds to start without a node, and a partitioned
// node gives up after half its timeout.
func outlastPartition(c *config.Config) { c.RequestTimeout = 30 * time.Second }

// partitionSpareNode partitions a node that no group needs from its peers, so that it misses the next migration.
func (r *migrationCluster) partitionSpareNode() (stale string) {
	stale, leader := "west-1", "west-2"
	if slices.Contains(r.Voters("east"), stale) {
		stale, leader = leader, stale
	}
	r.Transfer("west", leader)
	r.must("PHONON.PLACE", "RATE", "32kb")
	client := r.Client(stale)
	defer client.Close()
	client.MustDo("SET", "expires", "1", "PX", "1") // the node learns the leader, and registers its proposer id
	r.PartitionFromPeers(stale)
	return stale
}

// The list stays in the east. Its group must not take the keys that have left for missing ones.
func TestSortWithPatternFromNodeThatMissedAMigration(t *testing.T) {
	t.Parallel()
	withMigrationCluster(t, "east-1", func(t *testing.T, r *migrationCluster) {
		r.each(func(key string) []string { return []string{"SET", key + ":name", key} })
		r.each(func(key string) []string { return []string{"RPUSH", "ids", strings.TrimPrefix(key, "eu:")} })
		stale := r.partitionSpareNode()
		var clients sync.WaitGroup
		defer clients.Wait()
		for _, pipeline := range []string{
			"SORT ids GET eu:*:name",
			"SORT ids GET eu:*:name STORE names",
			"MULTI, SORT ids BY eu:*:name ALPHA, EXEC",
			"INCR counter, SORT_RO ids GET eu:*:name",
		} {
			clients.Go(func() {
				client := r.Client(stale)
				defer client.Close()
				var commands [][]string
				for line := range strings.SplitSeq(pipeline, ",") {
					commands = append(commands, strings.Fields(line))
				}
				reply := client.Pipeline(commands...)[len(commands)-1]
				if !strings.HasPrefix(reply.Str, "CROSSSLOT") {
					t.Errorf("%s: got %+v, want CROSSSLOT", pipeline, reply)
				}
			})
		}
		r.begin()
		r.Wait("the east to delete keys", func() bool { return r.KeysIn(r.admin, "east") < 2*migrationKeys-2 })
		r.Net.HealAll()
	}, outlastPartition)
}

// A node is partitioned as a migration begins, and then sends its client's command by the old placement.
//
//test:long
func TestCommandForAllKeysFromNodeThatMissedAMigration(t *testing.T) {
	t.Parallel()
	for line, want := range map[string]struct {
		reply string
		keys  int64
	}{"SWAPDB 0 1": {"TRYAGAIN", migrationKeys}, "FLUSHALL": {"OK", 0}, "KEYS eu:*": {"", migrationKeys}} {
		t.Run(line, func(t *testing.T) {
			t.Parallel()
			withMigrationCluster(t, "east-1", func(t *testing.T, r *migrationCluster) {
				stale := r.partitionSpareNode()
				pending := r.Async(stale, strings.Fields(line)...)
				r.begin()
				r.Net.HealAll()
				reply := <-pending
				if !strings.HasPrefix(reply.Str, want.reply) || want.reply == "" && len(reply.Elems) != migrationKeys {
					t.Errorf("got %q and %d keys, want %q", reply.Str, len(reply.Elems), want.reply)
				}
				r.WaitMigrated(r.admin)
				if v := r.admin.Do("DBSIZE"); v.Int != want.keys {
					t.Errorf("DBSIZE = %+v, want %d", v, want.keys)
				}
			}, outlastPartition)
		})
	}
}

// A node list is sent in parts, and its timer is due in both groups for as long as it is in transit.
func TestTimerDoesNotStallMigrationOfLargeNodeList(t *testing.T) {
	t.Parallel()
	clustertest.RunWithSetup(t, func(c *clustertest.Cluster) {
		c.Net.Latency("east", "west", 300*time.Millisecond)
		c.Migration = func(l *migration.Limits) { l.Chunk = 64 }
	}, func(t *testing.T, c *clustertest.Cluster) {
		admin := c.Client("east-1")
		defer admin.Close()
		c.WaitLevel(admin)
		session := admin.Do("SESSION.OPEN", "3600000").Str
		for i := range 20 {
			admin.MustDo("REF.ACQUIRE", "eu:r", fmt.Sprint("process ", i), "SESSION", session)
		}
		admin.MustDo("SET", "eu:r.lock", "phonon") // postpones the timer until the slot is closed
		admin.MustDo("REF.MERGE", "eu:r", "process 0", "", "A", "MAXAGE", "1")
		c.Place(admin, "PREFIX", "eu:", "west")
		admin.MustDo("DEL", "eu:r.lock")
		c.Wait("the generation to end", func() bool { return len(admin.Do("REF.PENDING").Elems) == 1 })
	}, twoByTwo...)
}
