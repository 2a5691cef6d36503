package sim

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"time"

	"phonond/cmd/phononctl/backup"
	"phonond/fsm"
	"phonond/redisproto/resp"
)

const (
	// savedPrefix is the prefix of the keys that are restored.
	savedPrefix = "saved:"
	// savedKeys is the number of keys of each type that are restored.
	savedKeys = 8
	// restoreTimeout is the longest that the operator waits before interrupting a restore.
	restoreTimeout = time.Minute
)

// restoreScenario backs up the keys under a unique prefix, damages them, and restores them in place.
type restoreScenario struct {
	r       *run
	rng     *rand.Rand
	prefix  string
	file    bytes.Buffer
	saved   string // the keys and values at the time of the backup
	damaged string // the keys and values after the damage, or "" if unknown
	token   int64  // the highest fencing token issued so far
	held    int64  // the token of a lock acquired after the backup, or 0 if uncertain
	record  restoredRecord
}

// restoreKeys runs a restoreScenario, one at a time. Once the keys are damaged, the operator retries until the
// restore succeeds, even after the faults have ended.
func restoreKeys(r *run, rng *rand.Rand) bool {
	if !r.restoring.TryLock() {
		return false
	}
	defer r.restoring.Unlock()
	m := &restoreScenario{r: r, rng: rng}
	if r.runs(aggregatesWorkload) && rng.IntN(len(r.plan.workloads)) < 2 {
		return m.restoreAggregator()
	}
	for _, step := range []func() error{m.fill, m.saveDuringMigration, m.save} {
		for step() != nil {
			if !r.nemesis.active() {
				return false
			}
			r.nemesis.pause(between(rng, 0, 2*time.Second))
		}
	}
	r.nemesis.pause(between(rng, 0, 20*time.Second))
	m.damage()
	m.storeRecord()
	if m.restore() {
		m.checkEveryNode()
		m.check()
		m.checkRecord()
	}
	return true
}

// fill writes the keys. Each attempt uses a new prefix, because a write with an unknown outcome may still
// execute.
func (m *restoreScenario) fill() error {
	m.prefix = fmt.Sprintf("%s%d:", savedPrefix, m.rng.Uint32())
	writes := [][]string{{"LOCK.ACQUIRE", m.lock(), "before", "3600000"}}
	for i := range savedKeys {
		n := fmt.Sprint(i)
		writes = append(writes,
			[]string{"SET", m.key("text", i), n},
			[]string{"RPUSH", m.key("list", i), "a", n, "a"},
			[]string{"HSET", m.key("hash", i), "field", n})
	}
	replies, err := m.send(writes)
	if err != nil {
		return err
	}
	m.token = replies[0].Elems[0].Int
	m.openRecord()
	m.saved, err = m.content()
	return err
}

func (m *restoreScenario) lock() string { return m.prefix + "lock" }

func (m *restoreScenario) key(kind string, i int) string {
	return fmt.Sprint(m.prefix, "key:", kind, i)
}

// send sends commands to a random node. It returns an error if any reply is an error without an allowed prefix.
func (m *restoreScenario) send(commands [][]string, allowed ...string) ([]resp.Value, error) {
	replies, err := m.r.replies(m.r.anyNode(m.rng), commands)
	for _, v := range replies {
		if v.IsError() && !slices.ContainsFunc(allowed, v.HasPrefix) {
			err = errors.Join(err, errors.New(v.Str))
		}
	}
	return replies, err
}

// content returns all keys with the prefix, except for the lock, and their values.
func (m *restoreScenario) content() (string, error) {
	reads := [][]string{{"KEYS", m.prefix + "key:*"}}
	for i := range savedKeys {
		reads = append(reads,
			[]string{"GET", m.key("text", i)},
			[]string{"LRANGE", m.key("list", i), "0", "-1"},
			[]string{"HGETALL", m.key("hash", i)})
	}
	metadata := m.r.monitor.repairs.state()
	replies, err := m.send(reads, "WRONGTYPE") // damage may have changed the type of a key
	if err != nil {
		return "", err
	}
	var keys []string
	for _, v := range replies[0].Elems {
		i := slices.IndexFunc(reads, func(read []string) bool { return read[1] == v.Str })
		if i > 0 && replies[i].Str == "" && len(replies[i].Elems) == 0 && moves(metadata, v.Str) {
			continue // KEYS may list a key that was just deleted in its new group
		}
		keys = append(keys, strings.TrimPrefix(v.Str, m.prefix))
	}
	slices.Sort(keys)
	return fmt.Sprint(keys, replies[1:]), nil
}

// job returns a backup job that connects to a random node, as phononctl does.
func (m *restoreScenario) job() (j *backup.Job, done func()) {
	c, err := m.r.cluster.Operator(m.r.anyNode(m.rng), 0)
	if err != nil {
		m.r.t.Fatal(err)
	}
	return &backup.Job{Client: backup.ClientOf(c)}, func() { c.Close() }
}

func (m *restoreScenario) save() error {
	err := m.backUp()
	if err == nil {
		m.checkFile()
	}
	return err
}

func (m *restoreScenario) backUp() error {
	j, done := m.job()
	defer done()
	ctx, cancel := context.WithTimeout(context.Background(), restoreTimeout)
	defer cancel()
	m.file.Reset()
	_, err := j.Create(ctx, &m.file)
	return err
}

// saveDuringMigration migrates the keys, perhaps cancels that, and takes backups meanwhile. Any step may fail.
func (m *restoreScenario) saveDuringMigration() error {
	const backups = 10
	regions := m.r.groups()[1:]
	if _, err := m.send([][]string{{"PHONON.PLACE", "PREFIX", m.prefix, regions[m.rng.IntN(len(regions))]}}); err != nil {
		return nil
	}
	cancelAt := m.rng.IntN(3 * backups)
	for i := 0; i < backups && m.r.nemesis.active(); i++ {
		if i == cancelAt {
			m.send([][]string{{"PHONON.PLACE", "CANCEL"}})
		}
		m.r.nemesis.pause(between(m.rng, 0, 300*time.Millisecond))
		m.save()
	}
	return nil
}

// checkFile checks that the backup has all keys with the prefix, and no key of any workload twice.
func (m *restoreScenario) checkFile() {
	seen, saved := map[fsm.KeyName]bool{}, 0
	err := backup.Read(bytes.NewReader(m.file.Bytes()), func(backup.Group) {}, func(b fsm.Block) error {
		items, err := b.Items()
		for _, i := range items {
			k := fsm.KeyName{DB: i.DB, Key: string(i.Key)}
			if seen[k] && !i.More {
				return fmt.Errorf("the key %q occurs twice", k.Key)
			}
			seen[k] = true
			if strings.HasPrefix(k.Key, m.prefix+"key:") {
				saved++
			}
		}
		return err
	})
	if err != nil {
		m.r.monitor.violation("a backup is invalid: %v", err)
	} else if saved != 3*savedKeys {
		m.r.monitor.violation("a backup has %d keys with the prefix %s, want %d", saved, m.prefix, 3*savedKeys)
	}
}

// damage deletes, changes and adds keys. It also deletes the lock, and another owner acquires it.
func (m *restoreScenario) damage() {
	writes := [][]string{{"DEL", m.lock()}, {"LOCK.ACQUIRE", m.lock(), "since", "3600000"}, {"SET", m.key("new", 0), "x"}}
	for i := range savedKeys {
		writes = append(writes, [][]string{
			{"DEL", m.key("text", i), m.key("list", i)},
			{"SET", m.key("hash", i), "x"},
			{"RPUSH", m.key("list", i), "x"},
			{"HSET", m.key("hash", i), "field", "x", "new", "x"},
		}[m.rng.IntN(4)])
	}
	if replies, err := m.send(writes); err == nil {
		m.held = replies[1].Elems[0].Int
		m.token = max(m.token, m.held)
		m.damaged, _ = m.content()
	}
}

// restore retries the restore until it succeeds, as the manual advises. It returns false on timeout.
func (m *restoreScenario) restore() bool {
	err := m.r.retry(m.rng, func() error {
		err := m.attempt()
		if err != nil && m.rng.IntN(3) == 0 {
			m.cancel()
		}
		return err
	})
	if err != nil {
		m.r.monitor.violation("restore did not succeed in time: %v", err)
	}
	return err == nil
}

// attempt restores the keys through a random node. During the faults, the operator may interrupt it at any
// time.
func (m *restoreScenario) attempt() error {
	limit := restoreTimeout
	if m.r.nemesis.active() {
		limit = between(m.rng, 10*time.Millisecond, restoreTimeout)
	}
	ctx, cancel := context.WithTimeout(context.Background(), limit)
	defer cancel()
	j, done := m.job()
	defer done()
	_, pending, err := j.Replace(ctx, bytes.NewReader(m.file.Bytes()), m.prefix, false, backup.Unsaved)
	if pending {
		m.damaged = ""
	}
	if err != nil {
		m.checkUnchanged("a failed restore")
	}
	return err
}

// cancel rolls back an uncommitted restore.
func (m *restoreScenario) cancel() {
	if _, err := m.send([][]string{{"PHONON.RESTORE", "CANCEL"}}); err == nil {
		m.checkUnchanged("a cancelled restore")
	}
}

// checkUnchanged checks that no key has changed, unless a restore may have committed.
func (m *restoreScenario) checkUnchanged(after string) {
	if m.damaged == "" {
		return
	}
	if now, err := m.content(); err == nil && now != m.damaged {
		m.r.monitor.violation("%s changed the keys: got %s, want %s", after, now, m.damaged)
	}
}

// checkEveryNode reads the restored strings through all nodes concurrently. If they are everywhere keys,
// replicas may serve the reads.
func (m *restoreScenario) checkEveryNode() {
	var reads [][]string
	for i := range savedKeys {
		reads = append(reads, []string{"GET", m.key("text", i)})
	}
	var readers sync.WaitGroup
	for _, name := range m.r.cluster.Names() {
		readers.Go(func() {
			replies, _ := m.r.replies(name, reads) // the node may be down
			for i, v := range replies {
				if !v.IsError() && v.Str != fmt.Sprint(i) {
					m.r.monitor.violation("stale read: after a restore, node %s returned the old value %q of %s", name, v.Str, reads[i][1])
				}
			}
		})
	}
	readers.Wait()
}

// check compares the restored keys with the backup, and checks that locks survive and fencing tokens increase.
func (m *restoreScenario) check() {
	var now string
	var replies []resp.Value
	err := m.r.retry(m.rng, func() (err error) {
		if now, err = m.content(); err == nil {
			replies, err = m.send([][]string{
				{"LOCK.CHECK", m.lock(), fmt.Sprint(m.held)},
				{"LOCK.ACQUIRE", m.lock() + ":next", "next", "1000"},
			})
		}
		return err
	})
	if err != nil {
		m.r.monitor.violation("the cluster is unavailable after a restore: %v", err)
		return
	}
	if now != m.saved {
		m.r.monitor.violation("restored keys differ from the backup: backup %s, cluster %s", m.saved, now)
	}
	if m.held > 0 && replies[0].Int == 0 {
		m.r.monitor.violation("a restore revoked the lock %s", m.lock())
	}
	if next := replies[1]; len(next.Elems) > 0 && next.Elems[0].Int <= m.token {
		m.r.monitor.violation("fencing token %d after a restore is not above the earlier token %d", next.Elems[0].Int, m.token)
	}
}
