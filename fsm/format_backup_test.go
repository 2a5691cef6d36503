package fsm

import (
	"bytes"
	"encoding/hex"
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"

	"phonond/fsm/changefeed"
	"phonond/fsm/internal/object"
	"phonond/redisproto/command"
	"phonond/redisproto/feature"
	"phonond/redisproto/resp"
)

// populatedHarness returns a machine with values of all types except streams, some larger than a small block,
// and with every kind of holder.
func populatedHarness(t *testing.T) *harness {
	r := newHarness(t)
	r.do("SESSION.PUT", "s@eu", "5000", "me", "-", "cli", "-", "0")
	many := func(name string, args ...string) []string {
		for i := range 300 {
			for _, a := range args {
				name += " " + fmt.Sprintf(a, i)
			}
		}
		return strings.Fields(name)
	}
	for _, line := range []string{
		"SET text hello", "SET soon gone PX 90000", "SET later gone PXAT 1700000100000", "SET plain lock NX PX 30000",
		"SET empty x", "RPUSH short a b c",
		"LOCK.ACQUIRE timed me 20000",
		"LOCK.ACQUIRE leased me 0 SESSION s@eu",
		"SEM.ACQUIRE permits me 0 LIMIT 3 SESSION s@eu",
		"SEM.LIMIT permits 3",
		"REF.ACQUIRE file worker SESSION s@eu", "LOCK.ACQUIRE both a 9000 SHARED", "LOCK.ACQUIRE both b 8000 SHARED", "SET seen x PX 5",
	} {
		if reply := r.from("cli", strings.Fields(line)...); reply.IsError() {
			t.Fatal(line, reply.Str)
		}
	}
	for _, args := range [][]string{
		many("RPUSH list", "element-%d"),
		many("SADD set", "member-%d"),
		many("HSET hash", "field-%d", "value-%d"),
		many("ZADD zset", "%d.5", "member-%d"),
		{"SET", "long", strings.Repeat("x", 5000)},
	} {
		r.do(args...)
	}
	r.call(callOf(9, "SET", "elsewhere", "nine"))
	r.clock += 100 // the key "seen" is expired but not yet deleted
	return r
}

// addStreams adds streams.
func addStreams(r *harness) {
	r.do("XGROUP", "CREATE", "bare", "group", "0", "MKSTREAM")
	for i := range 300 {
		r.do("XADD", "stream", "*", "number", fmt.Sprint(i))
	}
	r.do("XADD", "stream", "*", "name", "value", "another", "value")
	r.do("XTRIM", "stream", "MAXLEN", "250")
	for _, group := range []string{"first", "second"} {
		r.do("XGROUP", "CREATE", "stream", group, "0")
		for i := range 30 {
			r.do("XREADGROUP", "GROUP", group, fmt.Sprint("consumer-", i), "COUNT", "10", "STREAMS", "stream", ">")
		}
	}
}

// loaded loads a backup of m, ms after it was taken, into an empty machine with another group name and hash
// seed.
func loaded(t *testing.T, m *machine, size int, ms int64) *harness {
	c := testConfig()
	c.Group, c.Seed = "us", [2]uint64{3, 4}
	r := harnessWith(t, c, feature.Highest, 70)
	if reply := r.do(RaiseTokens, fmt.Sprint(m.LastToken())); reply.IsError() {
		t.Fatal(reply.Str)
	}
	r.apply() // the wall time may jump only when the cluster clock advances
	for block := range m.Backup().Blocks(size) {
		items, err := block.Items()
		if err != nil {
			t.Fatal(err)
		}
		var raw []byte
		for _, i := range items {
			raw = append(raw, i.Raw...)
		}
		r.m.wall = m.wall + ms
		if reply := r.run(command.Call{Args: [][]byte{[]byte(LoadBackup), raw}})[0]; reply.IsError() {
			t.Fatal(reply.Str)
		}
	}
	return r
}

// Backups with several block sizes must all reproduce the keys of the source machine.
func TestBackupRoundTripPreservesAllKeys(t *testing.T) {
	from := populatedHarness(t)
	addStreams(from)
	from.apply()
	for _, size := range []int{1, 1000, BackupBlock} {
		to := loaded(t, from.m, size, 0)
		checkInvariants(t, to.m)
		for db := range command.Databases {
			if got, want := to.call(callOf(db, "DBSIZE")), from.call(callOf(db, "DBSIZE")); !equal(got, want) {
				t.Errorf("blocks of %d bytes: database %d has %s keys, want %s", size, db, show(got), show(want))
			}
			from.m.ks[db].keys.Each(func(key string, v record) bool {
				a, _ := from.m.Image(db, key)
				b, ok := to.m.Image(db, key)
				if !ok {
					t.Errorf("key %s is missing", key)
					return true
				}
				copied := &to.m.ks[db].keys.Get([]byte(key)).Val
				// Only the dump of a stream includes its consumer groups.
				if !sameValue(a, b) || v.token != copied.token || v.Kind() == object.KindStream && !bytes.Equal(v.Dump(), copied.Dump()) {
					t.Errorf("blocks of %d bytes: key %s differs", size, key)
				}
				return true
			})
		}
	}
}

func sameValue(a, b changefeed.Image) bool {
	if a.Type() != b.Type() || a.Len() != b.Len() {
		return false
	}
	want := map[string]string{}
	n := 0
	for name, value := range a.Elements() {
		if a.Type() == "list" {
			name, n = fmt.Sprint(n, name), n+1
		}
		want[name] = value
	}
	n = 0
	for name, value := range b.Elements() {
		if a.Type() == "list" {
			name, n = fmt.Sprint(n, name), n+1
		}
		if v, ok := want[name]; !ok || v != value {
			return false
		}
	}
	return true
}

// After a restore, grants last for their remaining TTL, however old the backup is. Other keys expire at their
// original wall-clock time.
func TestLoadedBackupKeepsLocksForRemainingTTL(t *testing.T) {
	from := populatedHarness(t)
	from.apply()
	const day = 24 * 60 * 60 * 1000
	to := loaded(t, from.m, BackupBlock, day)
	for _, tt := range [][2]string{
		{"EXISTS soon later", ":0"},
		{"GET plain", "$4 lock"},
		{"LOCK.ACQUIRE timed other 1000", "_"},
		{"LOCK.ACQUIRE leased other 1000", "_"},
		{"SEM.ACQUIRE permits other 1000 PERMITS 3", "_"},
		{"LOCK.ACQUIRE both other 1000", "_"},
		{"SESSION.ALIVE s@eu", nosession},
		{"REF.COUNT file", ":1"},
	} {
		if got := brief(to.from("cli", strings.Fields(tt[0])...)); got != tt[1] {
			t.Errorf("%s: got %s, want %s", tt[0], got, tt[1])
		}
	}
	if n := to.m.SessionCount(); n != 1 {
		t.Errorf("got %d sessions, want 1 that replaces the backed-up session", n)
	}
	to.m.Sessions(func(s Session) bool {
		if s.TTL != 5000 || SessionGroup(s.ID) != "us" {
			t.Errorf("restored session = %+v, want TTL 5000 in group us", s)
		}
		wantReply(t, to.do(SessionStop, s.ID, "expired", "9"), resp.List(resp.Int(1), resp.Int(0)))
		return true
	})
	for _, tt := range [][2]string{
		{"EXISTS leased", ":0"},
		{"REF.COUNT file", ":0"},
		{"LOCK.ACQUIRE timed other 1000", "_"},
		{"SEM.ACQUIRE permits other 1000 PERMITS 3", "*3 :#"},
	} {
		if got := brief(to.from("cli", strings.Fields(tt[0])...)); !strings.HasPrefix(got, tt[1]) {
			t.Errorf("after the end of the session: %s: got %s, want %s", tt[0], got, tt[1])
		}
	}
	to.clock += 20_100
	to.apply()
	if got := brief(to.from("cli", "LOCK.ACQUIRE", "timed", "other", "1000")); !strings.HasPrefix(got, "*3 :#") {
		t.Errorf("LOCK.ACQUIRE after the restored TTL = %s, want a grant", got)
	}
}

// Changing any byte of a block, or truncating it anywhere, must be detected.
func TestCorruptBackupBlockIsRejected(t *testing.T) {
	from := newHarness(t)
	from.do("SET", "k", "v")
	from.do("RPUSH", "l", "a", "b")
	for block := range from.m.Backup().Blocks(BackupBlock) {
		var c BackupCounts
		if err := block.Count(&c); err != nil || c.Keys != 2 {
			t.Fatalf("Count = %+v, %v, want 2 keys", c, err)
		}
		for i := range block {
			bad := append(Block(nil), block...)
			bad[i]++
			if _, err := bad.Items(); !errors.Is(err, ErrBlock) {
				t.Errorf("byte %d corrupted: error %v, want ErrBlock", i, err)
			}
			if err := block[:i].Count(&c); !errors.Is(err, ErrBlock) {
				t.Errorf("truncated to %d bytes: error %v, want ErrBlock", i, err)
			}
		}
	}
	if reply := from.run(command.Call{Args: [][]byte{[]byte(LoadBackup), []byte("\x05junk")}})[0]; !reply.IsError() {
		t.Errorf("loading garbage = %s, want an error", show(reply))
	}
}

// The golden file pins the backup format, which later releases must be able to read.
func TestBackupBlockMatchesGoldenFile(t *testing.T) {
	from := populatedHarness(t)
	from.apply()
	const path = "testdata/backup-v1.hex"
	if *update {
		for block := range from.m.Backup().Blocks(BackupBlock) {
			if err := os.WriteFile(path, []byte(hex.Dump(block)), 0o644); err != nil {
				t.Fatal(err)
			}
		}
	}
	old := undump(t, path)
	var want, got BackupCounts
	if err := Block(old).Count(&want); err != nil {
		t.Fatal(err)
	}
	for block := range from.m.Backup().Blocks(BackupBlock) {
		if string(block) != string(old) {
			t.Error("the block differs from testdata/backup-v1.hex")
		}
		if err := block.Count(&got); err != nil || got != want {
			t.Errorf("Count = %+v, %v, want %+v", got, err, want)
		}
	}
}

// BenchmarkBackup measures encoding a backup, per key.
func BenchmarkBackup(b *testing.B) {
	r := filled(b, 200_000)
	b.ResetTimer()
	for n := 0; n < b.N; {
		for range r.m.Backup().Blocks(BackupBlock) {
		}
		n += 200_000
	}
}

// BenchmarkLoadBackup measures loading a backup into an empty machine, per key.
func BenchmarkLoadBackup(b *testing.B) {
	r := filled(b, 20_000)
	var raw []byte
	for block := range r.m.Backup().Blocks(BackupBlock) {
		items, err := block.Items()
		if err != nil {
			b.Fatal(err)
		}
		for _, i := range items {
			raw = append(raw, i.Raw...)
		}
	}
	b.ResetTimer()
	for n := 0; n < b.N; n += 20_000 {
		to := newHarness(b)
		to.run(command.Call{Args: [][]byte{[]byte(LoadBackup), raw}})
	}
}
