package fsm

import (
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"slices"
	"strings"
	"testing"

	"phonond/fsm/rdb"
	"phonond/redisproto/resp"
	"phonond/scripts/harness/proctest"
)

// RESTORE must accept the dumps of a real redis-server, for every type and encoding.
func TestRestoreAcceptsRedisDumps(t *testing.T) {
	redis := connect(t, proctest.RunRedis(t), 2)
	r := newHarness(t)
	set := func(args ...string) { redis.must(t, args...) }
	for i, s := range []string{
		"", "v", "12", "-300", "70000", "9223372036854775807", "1.5", strings.Repeat("ab", 500),
		strings.Repeat("x", 20000),
	} {
		set("SET", fmt.Sprint("string", i), s)
	}
	values := []string{
		"0", "127", "-1", "4095", "-4096", "30000", "-8000000", "2000000000", "-9000000000000000000", "text", "",
		strings.Repeat("y", 63), strings.Repeat("z", 64), strings.Repeat("w", 5000), "\x00\xff",
	}
	for i, v := range values {
		for _, cmd := range [][]string{
			{"RPUSH", "list", v},
			{"HSET", "hash", fmt.Sprint("f", i), v},
			{"HSET", "small", fmt.Sprint("f", i), v[:min(len(v), 60)]},
			{"SADD", "set", v},
			{"ZADD", "zset", fmt.Sprint(i * i), v},
			{"ZADD", "packed", fmt.Sprint(1.5 - float64(i)), v[:min(len(v), 60)]},
		} {
			set(cmd...)
		}
	}
	for i := range 1000 {
		set("RPUSH", "long", strings.Repeat("element ", i%50))
		set("SADD", "ints", fmt.Sprint(i*i*i-500))
	}
	for _, n := range []string{"40000", "-3000000000"} {
		set("SADD", "ints"+n, "1", n)
	}
	for _, e := range redis.must(t, "KEYS", "*").Elems {
		dump := redis.must(t, "DUMP", e.Str).Str
		if v := r.do("RESTORE", e.Str, "0", dump); v.IsError() {
			t.Errorf("RESTORE of %s: %s", e.Str, v.Str)
			continue
		}
		show := map[string][]string{
			"string": {"GET", e.Str}, "list": {"LRANGE", e.Str, "0", "-1"}, "hash": {"HGETALL", e.Str}, "set": {"SMEMBERS", e.Str},
			"zset": {"ZRANGE", e.Str, "0", "-1", "WITHSCORES"},
		}[redis.must(t, "TYPE", e.Str).Str]
		if want, got := redis.must(t, show...), onWire(t, r.do(show...), 2); !equivalent(show, got, want) {
			t.Errorf("%s = %.300s, want %.300s", e.Str, cliText(got, ""), cliText(want, ""))
		}
		// A corrupt or truncated dump must not make RESTORE panic.
		for at := 0; at < len(dump); at += 1 + len(dump)/50 {
			bad := []byte(dump)
			bad[at] ^= 0x55
			for _, b := range []string{string(bad), dump[:at], withRDBChecksum(bad)} {
				if v := r.do("RESTORE", "other", "0", b, "REPLACE"); !v.IsError() && len(b) < len(dump) {
					t.Errorf("%s: RESTORE accepted a dump truncated to %d of %d bytes", e.Str, len(b), len(dump))
				}
			}
		}
	}
	if v := r.do("RESTORE", "k", "0", "\x00\x01v\x0b\x00"+"12345678"); v.Kind != resp.Error {
		t.Errorf("RESTORE with a wrong checksum = %+v, want an error", v)
	}
}

// withRDBChecksum returns a Redis dump with its checksum recomputed.
func withRDBChecksum(b []byte) string {
	n := len(b) - rdb.TrailerLen
	w := rdb.Writer{B: b[:n]}
	return string(w.Seal(binary.LittleEndian.Uint16(b[n:])))
}

// The payloads were dumped by Redis 8.8.0. In the first stream, two pending entries of group g and one of group
// h have no consumer because of XNACK, and two producers used idempotency ids.
func TestRestoreAcceptsRedis8StreamDumps(t *testing.T) {
	const nacked = "" +
		"1b011000000000000000010000000000000001c34075408907890000002f00070140000781660200010201002001068276310304" +
		"01034015200b0032200b0002600102827633600b0003200102827634600b0004200102827635600b0005200102827636600b0ff4" +
		"7c6a56a1a201000009dfff028276372014030001f482e002142072006720190438030601ff0781000001a2a1566a830001010202" +
		"08030167050581ffffffffffffffff04000000000000000100000000000000010000000000000000010000000000000003000000" +
		"00000000037a6a56a1a2010000010000000000000004000000000000000400000000000000000000000000000000050000000000" +
		"0000057b6a56a1a2010000010205616c6963657a6a56a1a20100007a6a56a1a20100000100000000000000030000000000000003" +
		"03626f627b6a56a1a20100007b6a56a1a20100000100000000000000050000000000000005020000000000000001000000000000" +
		"0001000000000000000400000000000000040168010181ffffffffffffffff010000000000000001000000000000000100000000" +
		"0000000001000100000000000000010000000000000001046c617465060681ffffffffffffffff000000412c3202027031010269" +
		"3181000001a2a1566a7d00027032010a616e6f746865722d696481000001a2a1566a830002010e00d7dc4bb0042a9649"
	const plain = "" +
		"1b0110000000000000000100000000000000011d1d0000000a0001010001010181610200010201000100018162020401ff010101" +
		"010100000100406440640000000e003b7fe50fe839e2ad"
	r := newHarness(t)
	restore := func(key, text string, rdbType byte) {
		dump, err := hex.DecodeString(text)
		if err != nil {
			t.Fatal(err)
		}
		dump[0] = rdbType
		w := rdb.Writer{B: rdb.RestorableStream(dump)}
		wantReply(t, r.do("RESTORE", key, "0", string(w.Seal(rdb.Version))), resp.OK)
	}
	restore("s", nacked, 27)
	restore("8.8", plain, 27)
	restore("8.6", plain, 26) // Redis 8.6's RDB type 26 is encoded like type 27 if there are no consumer groups
	for line, want := range map[string]string{
		"XLEN s":           "7",
		"XRANGE s 3 4":     "3-3 f v3 4-4 f v4",
		"XPENDING s g":     "4 1-1 5-5 alice 3 bob 1",
		"XPENDING s h":     "1 1-1 1-1 nobody 1",
		"XPENDING s late":  "0",
		"XRANGE 8.8 - +":   "1-1 a b",
		"XRANGE 8.6 - +":   "1-1 a b",
		"XADD 8.6 1-1 a b": "ERR The ID specified in XADD is equal or smaller than the target stream top item",
	} {
		if got := textsIn(r.do(strings.Fields(line)...)); got != want {
			t.Errorf("%s = %s, want %s", line, got, want)
		}
	}
	dump, _ := hex.DecodeString(nacked)
	for n := range dump { // no truncated dump may cause a panic
		rdb.RestorableStream(dump[:n])
	}
}

// textsIn joins all strings and integers of a reply with spaces.
func textsIn(v resp.Value) string {
	switch v.Kind {
	case resp.Integer:
		return fmt.Sprint(v.Int)
	case resp.Array:
		var all []string
		for _, e := range v.Elems {
			if s := textsIn(e); s != "" {
				all = append(all, s)
			}
		}
		return strings.Join(all, " ")
	}
	return v.Str
}

// Redis must restore the output of DumpLibraries, and ParseLibraries must read what Redis dumps, including
// compressed payloads.
func TestFunctionDumpRoundTripsThroughRedis(t *testing.T) {
	redis := connect(t, proctest.RunRedis(t), 2)
	var codes []string
	for i, length := range []int{0, 10, 5000, 20000, 100000} {
		const code = "#!lua name=l%d\n--%s\xff\x00\nredis.register_function('f%d', function() end)"
		codes = append(codes, fmt.Sprintf(code, i, strings.Repeat("long ", length/5), i))
	}
	for n := range len(codes) + 1 {
		ours := DumpLibraries(codes[:n])
		if v := redis.must(t, "FUNCTION", "RESTORE", string(ours), "FLUSH"); v.IsError() {
			t.Fatalf("Redis rejected a dump of %d libraries: %s", n, v.Str)
		}
		theirs := redis.must(t, "FUNCTION", "DUMP").Str
		for _, dump := range []string{string(ours), theirs} {
			got, errReply := ParseLibraries([]byte(dump))
			slices.Sort(got)
			if errReply.IsError() || !slices.Equal(got, codes[:n]) {
				t.Errorf("ParseLibraries of %d libraries: error %v, sources %.100q", n, errReply, got)
			}
		}
	}
	if dump := redis.must(t, "FUNCTION", "DUMP").Str; len(dump) > 50000 {
		t.Errorf("Redis's dump has %d bytes, so compression was not tested", len(dump))
	}
}

func TestCorruptFunctionDumpIsRejected(t *testing.T) {
	dump := string(DumpLibraries([]string{"#!lua name=a\n"}))
	for at := range dump {
		bad := []byte(dump)
		bad[at] ^= 0x55
		for _, b := range []string{string(bad), dump[:at]} {
			if codes, errReply := ParseLibraries([]byte(b)); errReply.Str != errDumpChecksum.Str {
				t.Errorf("ParseLibraries(%q) = %q, %v, want a checksum error", b, codes, errReply)
			}
		}
	}
	for _, bad := range []string{
		"\xf5", "\xf5\x05a", "\x00\x01v", "\xf5\x01a\x07", "\xf5\xc3\x40\x01",
		"\xf5\x81\xff\xff\xff\xff\xff\xff\xff\xff",
	} {
		if codes, errReply := ParseLibraries([]byte(withRDBChecksum([]byte(bad + "\x0a\x00" + "12345678")))); !errReply.IsError() {
			t.Errorf("ParseLibraries(%q) = %q, want an error", bad, codes)
		}
	}
}
