package fsm

import (
	"bytes"
	"encoding/binary"
	"encoding/hex"
	"math"
	"math/rand/v2"
	"strconv"
	"strings"
	"testing"

	"github.com/cespare/xxhash/v2"

	"phonond/fsm/internal/object"
	"phonond/fsm/rdb"
	"phonond/redisproto/feature"
	"phonond/redisproto/resp"
)

// dumpSamples has, for each type, a command that creates a key and one that reads its whole value.
var dumpSamples = []struct{ key, make, read string }{
	{"string", "SET string v", "GET string"},
	{"empty", `SET empty ""`, "GET empty"},
	{"list", "RPUSH list a b a", "LRANGE list 0 -1"},
	{"set", "SADD set a b 3", "SMEMBERS set"},
	{"zset", "ZADD zset 1.5 a -inf b 0 c", "ZRANGE zset 0 -1 WITHSCORES"},
	{"hash", "HSET hash f v g w", "HGETALL hash"},
	{"stream", "XADD stream 5-1 f v g 1", "XRANGE stream - +"},
}

func (r *harness) line(line string) resp.Value {
	r.t.Helper()
	args, err := splitArgs(line)
	if err != nil {
		r.t.Fatal(err)
	}
	return r.do(args...)
}

func TestDumpRestoreRoundTrip(t *testing.T) {
	cfg := testConfig()
	cfg.Seed = [2]uint64{3, 4} // another cluster, with a different hash order
	from, to := newHarness(t), harnessWith(t, cfg, feature.Highest, 1000)
	for _, s := range dumpSamples {
		from.line(s.make)
		dump := from.do("DUMP", s.key).Str
		wantReply(t, to.do("RESTORE", s.key, "0", dump), resp.OK)
		got, want := sorted(to.line(s.read), 1), sorted(from.line(s.read), 1)
		if cliText(got, "") != cliText(want, "") {
			t.Errorf("%s: got %s, want %s", s.key, show(got), show(want))
		}
		wantReply(t, to.do("TTL", s.key), resp.Int(-1))
		wantReply(t, to.do("RESTORE", s.key, "0", dump), errBusyKey)
		wantReply(t, to.do("RESTORE", s.key, "5000", dump, "REPLACE", "FREQ", "7"), resp.OK)
		wantReply(t, to.do("TTL", s.key), resp.Int(5))
	}
}

func TestRestoreSetsTTL(t *testing.T) {
	r := newHarness(t)
	r.do("SET", "k", "v")
	dump := r.do("DUMP", "k").Str
	unix := int64(testWall + r.clock)
	for _, tt := range []struct {
		ttl  int64
		opts string
		want int // expected reply of the TTL command
	}{
		{0, "", -1}, {9000, "", 9}, {unix + 9000, "ABSTTL", 9}, {unix, "ABSTTL", -2}, {1, "ABSTTL", -2},
		{math.MaxInt64, "", -2}, // in Redis, now + TTL overflows, so the key expires immediately
	} {
		r.do("SET", "k", "old", "EX", "100")
		args := append([]string{"RESTORE", "k", strconv.FormatInt(tt.ttl, 10), dump, "REPLACE"}, strings.Fields(tt.opts)...)
		wantReply(t, r.do(args...), resp.OK)
		wantReply(t, r.do("TTL", "k"), resp.Int(tt.want))
	}
}

// The test pins DUMP format version 1, which later releases must be able to read.
func TestDumpMatchesVersion1Format(t *testing.T) {
	r := newHarness(t)
	for _, tt := range []struct{ make, dump string }{
		{"SET k v", "01000176"},
		{"RPUSH k a bc", "0101020161026263"},
		{"SADD k a", "0102010161"},
		{"ZADD k 1 a", "01030101613ff0000000000000"},
		{"HSET k f v", "01040101660176"},
	} {
		r.do("DEL", "k")
		r.line(tt.make)
		b, _ := hex.DecodeString(tt.dump)
		if got := r.do("DUMP", "k").Str; got != string(sealed(b)) {
			t.Errorf("%s: got %x, want %x", tt.make, got, sealed(b))
		}
	}
}

// sealed returns b followed by the checksum of a dump.
func sealed(b []byte) []byte { return binary.BigEndian.AppendUint64(bytes.Clone(b), xxhash.Sum64(b)) }

func TestRestoreRejectsMalformedDumps(t *testing.T) {
	r := newHarness(t)
	r.do("SET", "k", "v")
	good := r.do("DUMP", "k").Str
	for i := range good {
		b := []byte(good)
		b[i] ^= 4
		wantReply(t, r.do("RESTORE", "n", "0", string(b)), errDumpChecksum)
		wantReply(t, r.do("RESTORE", "n", "0", good[:i]), errDumpChecksum)
	}
	for _, text := range []string{
		"\x01\x00",                       // a dump without a value
		"\x01\x00\x01",                   // a string that is truncated
		"\x01\x00\x01vx",                 // a byte after the value
		"\x01\x05\x01\x01a",              // an unknown kind
		"\x01\x01\x00",                   // an empty list
		"\x01\x02\x00",                   // an empty set
		"\x01\x02\x02\x01a\x01a",         // a duplicate set member
		"\x01\x04\x02\x01a\x00\x01a\x00", // a duplicate hash field
		"\x01\x03\x01\x01a\x7f\xf8\x00\x00\x00\x00\x00\x00", // a score that is NaN
		"\x01\x02\xff\xff\xff\xff\xff\xff\xff\xff\x7f\x01a", // a count that exceeds the data
		"\x01\x00\x81\x80\x80\x80\x01v",                     // a length that exceeds the data
	} {
		wantReply(t, r.do("RESTORE", "n", "0", string(sealed([]byte(text)))), errDumpFormat)
	}
	wantReply(t, r.do("RESTORE", "n", "0", string(sealed([]byte("\x02\x00\x01v")))), errDumpChecksum)
	wantReply(t, r.do("EXISTS", "n"), resp.Int(0))
}

// FuzzRestoreDump feeds arbitrary bytes to RESTORE. It must either reject them with bounded allocation, or
// create a key that survives another DUMP and RESTORE. Each input is also tried with a valid checksum, which
// mutations rarely have.
func FuzzRestoreDump(f *testing.F) {
	r := newHarness(f)
	for _, s := range dumpSamples {
		r.line(s.make)
		dump := r.do("DUMP", s.key).Str
		f.Add([]byte(dump[:len(dump)-8]))
	}
	filledStream(r, "long", rand.New(rand.NewPCG(1, 1)))
	dump := r.do("DUMP", "long").Str
	f.Add([]byte(dump[:len(dump)-rdb.TrailerLen]))
	// A list of 131,998 elements, which LZF compresses to 3 KB.
	f.Add([]byte("\x12\x01\x02\xc3\x4b\xbd\x80\x00\x04\x07\x43\x00\x01" + strings.Repeat("\xe0\xff\x00", 1000) + "\x01\x01\xff"))
	f.Fuzz(func(t *testing.T, b []byte) {
		tryDump(t, b)
		tryDump(t, sealed(b))
		tryDump(t, []byte(withRDBChecksum(append(bytes.Clone(b), rdb.Version, 0, 0, 0, 0, 0, 0, 0, 0, 0))))
	})
}

func tryDump(t *testing.T, b []byte) {
	h := newMachine(testConfig()).hasher()
	var e object.Value
	var err error
	// The budget applies to the decompressed size.
	const lzfMarker, lzfMaxRatio = 0xc3, 88
	size := len(b)
	if bytes.IndexByte(b, lzfMarker) >= 0 {
		size *= lzfMaxRatio
	}
	boundedAlloc(t, size, func() { e, err = object.ParseDump(b, h, func(int64) {}) })
	if err != nil {
		return
	}
	dump := e.Dump()
	again, err := object.ParseDump(dump, h, func(int64) {})
	if err != nil || !bytes.Equal(again.Dump(), dump) {
		t.Fatalf("dump %x re-encodes as %x, which does not round-trip: %v", b, dump, err)
	}
}

// An import or export calls these for every key.
func TestDumpAndRestoreOfSmallValueAllocateLittle(t *testing.T) {
	const n = 1000
	r := newHarness(t)
	r.do("HSET", "k", "field", "value")
	before := allocated()
	for range n {
		wantReply(t, r.do("RESTORE", "copy", "0", r.do("DUMP", "k").Str, "REPLACE"), resp.OK)
	}
	if used := (allocated() - before) / n; used > 4<<10 {
		t.Errorf("DUMP and RESTORE allocated %d bytes, want at most 4 KiB", used)
	}
}
