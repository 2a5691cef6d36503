package rdbfile

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"

	"phonond/fsm/rdb"
	"phonond/scripts/harness/proctest"
)

func open(data []byte) (*File, error) { return openSized(data, int64(len(data))) }

// openSized also fails if a value has a defect.
func openSized(data []byte, size int64) (*File, error) {
	var defect error
	f, err := Open(context.Background(), bytes.NewReader(data), size, Observer{
		Entry:   func(e *Entry) error { defect = cmp.Or(defect, e.Defect); return nil },
		Partial: func(*Entry, int64) error { return nil },
	})
	return f, cmp.Or(err, defect)
}

// sealed returns a file that has the given header and records, and a checksum.
func sealed(parts ...string) []byte {
	b := []byte(strings.Join(parts, "") + "\xff")
	return binary.LittleEndian.AppendUint64(b, rdb.Checksum(0, b))
}

// str encodes strings.
func str(list ...string) string {
	var w rdb.Writer
	for _, s := range list {
		w.Text(s)
	}
	return string(w.B)
}

func pack(list ...string) string {
	w := rdb.NewListpack()
	for _, s := range list {
		w.Text([]byte(s))
	}
	return str(string(w.Finish()))
}

func le64(n int64) string { return string(binary.LittleEndian.AppendUint64(nil, uint64(n))) }

// zip returns a ziplist of encoded elements.
func zip(elems ...string) string {
	b, last, previous := make([]byte, 10), 10, 0
	for _, e := range elems {
		last = len(b)
		if previous < zipLong {
			b = append(b, byte(previous))
		} else {
			b = binary.LittleEndian.AppendUint32(append(b, zipLong), uint32(previous))
		}
		b = append(b, e...)
		previous = len(b) - last
	}
	b = append(b, zipEnd)
	binary.LittleEndian.PutUint32(b, uint32(len(b)))
	binary.LittleEndian.PutUint32(b[4:], uint32(last))
	binary.LittleEndian.PutUint16(b[8:], uint16(len(elems)))
	return str(string(b))
}

// entries returns the entries of a database.
func entries(t testing.TB, f *File, db int, asOf int64) (list []*Entry) {
	t.Helper()
	err := f.Scan(db, f.Databases[db].Start, asOf, func(e *Entry) bool {
		list = append(list, e)
		return true
	})
	if err != nil {
		t.Fatal(err)
	}
	return list
}

// goldenFiles returns the files that real servers wrote. Package transfer checks their contents.
func goldenFiles(t testing.TB) map[string][]byte {
	paths, err := filepath.Glob("testdata/*.rdb")
	if err != nil || len(paths) == 0 {
		t.Fatalf("no golden files: %v", err)
	}
	files := map[string][]byte{}
	for _, path := range paths {
		files[path], err = os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
	}
	return files
}

// oldEncodings has the encodings of Redis 2.6 and before.
var oldEncodings = sealed("REDIS0006\xfe\x00",
	"\xfd\x00\x00\x00\x7f\x01", str("list"), "\x02", str("a"), "\xc1\x00\x80",
	"\x0a", str("ziplist"), zip("\x01a", "\x41\x2c"+strings.Repeat("m", 300), "\x80\x00\x00\x40\x00"+strings.Repeat("l", 1<<14),
		"\xf1", "\xfd", "\xfe\x80", "\xc0\x00\x80", "\xf0\x00\x00\x80", "\xd0\x00\x00\x00\x80", "\xe0"+le64(-1<<63)),
	"\x09", str("zipmap"), str("\x02\x01a\x01\x02b..\x01c\xfe\x2c\x01\x00\x00\x00"+strings.Repeat("v", 300)+"\xff"),
	"\x0d", str("hash"), zip("\x01a", "\xf2"),
	"\x03", str("zset"), "\x03", str("a"), "\xff", str("b"), "\x031.5", str("c"), "\xfe",
	"\x0c", str("zset.ziplist"), zip("\x01a", "\xf2", "\x01b", "\x032.5"),
)

// No package has servers as old as these encodings, but a current Redis still loads them.
func TestOldEncodingsAreReadAsByRedis(t *testing.T) {
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "dump.rdb"), oldEncodings, 0o600); err != nil {
		t.Fatal(err)
	}
	redis := proctest.RunRedis(t, "--dir", dir)
	f, err := open(oldEncodings)
	if err != nil || f.Databases[0].Keys != 6 {
		t.Fatal(f, err)
	}
	for _, e := range entries(t, f, 0, 0) {
		read := map[string][]string{
			"list": {"lrange", e.Key, "0", "-1"},
			"hash": {"hgetall", e.Key},
			"zset": {"zrange", e.Key, "0", "-1", "withscores"},
		}
		reply, err := proctest.Call(redis, read[e.Type]...)
		expires, err2 := proctest.Call(redis, "pexpiretime", e.Key)
		var want []string
		for _, v := range reply.Elems {
			want = append(want, strings.NewReplacer("-inf", "-Inf", "inf", "+Inf").Replace(v.Str))
		}
		if e.Type == "hash" { // Redis does not keep the order
			slices.Sort(want)
			slices.Sort(e.Elements)
		}
		if err := errors.Join(err, err2); err != nil || !slices.Equal(e.Elements, want) || e.Expires != expires.Int {
			t.Errorf("%s: %.30q until %d, want %.30q until %d: %v", e.Key, e.Elements, e.Expires, want, expires.Int, err)
		}
	}
}

// Redis 8.8 and Valkey 9.1 write a back-length of 2^14-1 or 2^21-1 with one byte less than earlier servers.
func TestBothFormsOfBackLengthAreRead(t *testing.T) {
	for size, long := range map[int]string{1<<14 - 1: "\x00\xff\xff", 1<<21 - 1: "\x00\xff\xff\xff"} {
		value := strings.Repeat("v", size-5)
		w := rdb.NewListpack()
		// a stream node with one entry
		for _, s := range []string{"1", "0", "2", "body", "flag", "0", "2", "0", "0", value, "y", "5"} {
			w.Text([]byte(s))
		}
		older := w.Finish()
		newer := bytes.Replace(older, []byte("v"+long), []byte("v\x7f"+long[2:]), 1)
		binary.LittleEndian.PutUint32(newer, uint32(len(older)-1))
		stream := func(listpack []byte) string {
			return "\x01" + str(strings.Repeat("\x01", 16), string(listpack)) +
				"\x01" + strings.Repeat("\x81"+strings.Repeat("\x01", 8), 2) + "\x00"
		}
		for _, listpack := range [][]byte{older, newer} {
			f, err := open(sealed("REDIS0009\xfe\x00\x0f", str("key"), stream(listpack)))
			if err != nil {
				t.Fatal(err)
			}
			e := entries(t, f, 0, 0)[0]
			var got []string
			err = f.Walk(e, func(s string) error {
				got = append(got, s)
				return nil
			})
			if err != nil || !slices.Equal(got[1:], []string{"body", value, "flag", "y"}) {
				t.Errorf("size %d: elements %.20q, %v", size, got, err)
			}
			if dump, err := f.Dump(e); err != nil || string(rdb.RestorableStream(dump)) != "\x0f"+stream(older) {
				t.Errorf("size %d: the payload for RESTORE differs from that of an earlier server: %v", size, err)
			}
		}
	}
}

func TestExpiredHashFieldsAreLeftOut(t *testing.T) {
	for name, data := range map[string][]byte{
		"table":            sealed("REDIS0012\x18", str("k"), le64(10), "\x02\x01", str("a", "1"), "\x00", str("b", "2")),
		"listpack":         sealed("REDIS0012\x19", str("k"), le64(10), pack("a", "1", "10", "b", "2", "0")),
		"table, pre-GA":    sealed("REDIS0012\x16", str("k"), "\x02\x0a", str("a", "1"), "\x00", str("b", "2")),
		"listpack, pre-GA": sealed("REDIS0012\x17", str("k"), pack("a", "1", "10", "b", "2", "0")),
		"Valkey":           sealed("VALKEY080\x16", str("k"), "\x02", str("a", "1"), le64(10), str("b", "2"), le64(-1)),
	} {
		f, err := open(data)
		if err != nil {
			t.Fatal(name, err)
		}
		for asOf, want := range map[int64]string{9: "[a 1 b 2] 2 true", 10: "[b 2] 1 false"} {
			if e := entries(t, f, 0, asOf)[0]; fmt.Sprint(e.Elements, e.Length, e.FieldsExpire) != want {
				t.Errorf("%s at %d: %+v, want %s", name, asOf, e, want)
			}
		}
	}
}

func TestHashesTakeTheirFieldsFromTemplates(t *testing.T) {
	f, err := open(sealed("REDIS0015\xf2\x07\x02", str("a", "b"), "\x1e", str("small"), pack("7", "1", "2"), "\x20",
		str("large"), "\x07", str("1", "2")))
	if err != nil || f.Databases[0].Keys != 2 {
		t.Fatal(f, err)
	}
	for _, e := range entries(t, f, 0, 0) {
		if e.Type != "hash" || !slices.Equal(e.Elements, []string{"a", "1", "b", "2"}) {
			t.Errorf("%+v", e)
		}
	}
}

const jsonModule = "\x81\x45\xe2\x52\x38\xdf\x91\x2c\x03" // ReJSON-RL, version 3

// records has what may lie between keys, and a database in two parts.
var records = sealed("REDIS0013",
	"\xfa", str("aof-base"), "\xc0\x01", "\xf7", jsonModule, "\x02\x01\x05", str("index"), "\x00", "\xf5", str("code"),
	"\xfe\x02\xfb\x02\x00", "\xf4\x01\x02\x03", "\xf8\x41\x00", "\x00", str("idle", "v"),
	"\xfe\x01", "\x07", str("json"), jsonModule, "\x01\x07\x03....\x04........\x05", str("{}"), "\x00",
	"\xfe\x02", "\xfc", le64(5), "\xf9\xff", "\xf3\x01\x00\x83\x10\x00\x02\x05\x00", "\x00", str("meta", "v"),
)

func TestRecordsBetweenKeys(t *testing.T) {
	f, err := open(records)
	if err != nil {
		t.Fatal(err)
	}
	got := fmt.Sprint(f.AOFBase, f.Modules, f.Libraries)
	for _, e := range append(entries(t, f, 1, 0), entries(t, f, 2, 0)...) {
		got += fmt.Sprint(", ", []any{e.Key, e.Type, e.Expires})
	}
	if want := "true [ReJSON-RL ABCD] [code], [json ReJSON-RL -1], [idle string -1], [meta string 5]"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestTrailers(t *testing.T) {
	for data, unverified := range map[string]bool{
		string(sealed("REDIS0011")):                            false,
		string(sealed("REDIS0011")) + strings.Repeat("0f", 20): false,
		"REDIS0011\xff" + le64(0):                              true,
		string(sealed("REDIS0011")) + "\r\n\x00\x00":           false,
		"REDIS0004\xff":                                        true,
	} {
		if f, err := open([]byte(data)); err != nil || f.Unverified != unverified || f.Trailing {
			t.Errorf("%q: %+v, %v", data, f, err)
		}
	}
}

// Each defect is reported with its offset, and none makes the reader allocate much.
func TestDefects(t *testing.T) {
	const header, huge = "REDIS0015", "\x80\x7f\xff\xff\xff"
	file := func(parts ...string) string { return string(sealed(append([]string{header}, parts...)...)) }
	for data, want := range map[string]string{
		"":                        "offset 0: the file is cut short",
		"VALK":                    "offset 4: the file is cut short",
		"key,value\n":             "offset 0: it is not an RDB file",
		"REDIS00x1":               "offset 0: it is not an RDB file",
		"\x1f\x8b\x08":            "offset 0: it is compressed",
		"PHBK\x01":                "offset 0: it is a backup of phonond",
		"*2\r\n$6\r\nSELECT":      "offset 0: it is an append-only file",
		"REDIS0016":               "offset 5: RDB version 16 is newer",
		"VALKEY099":               "offset 6: RDB version 99 is newer",
		"VALKEY080\xf3":           "offset 9: the file was saved during a slot migration",
		"VALKEY080\x18\x01k":      "offset 9: unknown type 24",
		header + "\xff" + le64(1): "offset 10: the checksum is 0000000000000001",
		file("\x63\x01k"): `offset 9: unknown type 99: the file is damaged, or needs a newer phononctl ` +
			`(database 0, key "k")`,
		file("\xfe\x81", le64(-1)): "offset 10: invalid database number",
		file("\x00", huge): "offset 10: the file is cut short or damaged: " +
			"a length is 2147483647, but only 9 bytes follow",
		file("\x00\x01k\x81", le64(-1)):                            "offset 12: the file is cut short or damaged",
		file("\x02\x01k", huge):                                    "offset 12: the file is cut short or damaged",
		file("\x10\x01k", huge):                                    "offset 12: the file is cut short or damaged",
		file("\xf2\x00", huge):                                     "offset 11: the file is cut short or damaged",
		file("\x00\xc3\x02", huge, "\x00a"):                        "offset 10: invalid compressed string",
		file("\x00\x01k\xc3\x02", huge, "\x00a"):                   "offset 12: invalid compressed string",
		file("\x0b\x01k", str("\x08\x00\x00\x00\xff\xff\xff\x7f")): "offset 12: invalid intset",
		file("\x10\x01k", pack("odd")):                             "offset 12: invalid listpack",
		file("\x11\x01k", pack("a", "nan")):                        "offset 12: a score is not a number",
		file("\x14\x01k", pack("a", "a")):                          `offset 9: the member "a" occurs twice`,
		file("\x20\x01k\x07"):                                      "offset 12: unknown hash template 7",
	} {
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		_, err := open([]byte(data))
		runtime.ReadMemStats(&after)
		if allocated := after.TotalAlloc - before.TotalAlloc; err == nil || !strings.HasPrefix(err.Error(), want) ||
			allocated > 1<<20 {
			t.Errorf("%q: %v after allocating %d bytes, want %s", data, err, allocated, want)
		}
	}
}

func TestEveryCutAndChangedByteIsDetected(t *testing.T) {
	files := goldenFiles(t)
	for _, path := range []string{"testdata/redis-8.8.rdb", "testdata/valkey-9.1.rdb"} {
		data := files[path]
		if _, err := open(data); err != nil {
			t.Fatal(path, err)
		}
		for i := range data {
			changed := slices.Clone(data)
			changed[i] ^= 1 << (i % 8)
			for _, bad := range [][]byte{data[:i], changed} {
				_, err := openSized(bad, []int64{int64(len(bad)), unknownSize}[i%2])
				if defect, ok := errors.AsType[*Error](err); !ok || defect.Offset > int64(len(bad)) {
					t.Fatalf("%s, with %d bytes and a defect at %d: %v", path, len(bad), i, err)
				}
			}
		}
	}
}

// FuzzFile checks that a file is either refused with an offset, or can be read in every way with the same result.
func FuzzFile(f *testing.F) {
	// no mutation would pass a checksum
	unsealed := func(data []byte) []byte { return append(data[:len(data)-8:len(data)-8], le64(0)...) }
	f.Add(unsealed(oldEncodings))
	f.Add(unsealed(records))
	for _, data := range goldenFiles(f) {
		f.Add(unsealed(data))
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		file, err := open(data)
		if _, streamed := openSized(data, unknownSize); (err == nil) != (streamed == nil) {
			t.Fatalf("as a file: %v; as a stream: %v", err, streamed)
		}
		if err != nil {
			if defect, ok := errors.AsType[*Error](err); !ok || defect.Offset < 0 || defect.Offset > int64(len(data)) {
				t.Fatal(err)
			}
			return
		}
		for n, db := range file.Databases {
			list := entries(t, file, n, 0)
			if int64(len(list)) != db.Keys {
				t.Fatalf("database %d has %d keys, want %d", n, len(list), db.Keys)
			}
			for _, e := range list {
				var walked []string
				err := file.Walk(e, func(s string) error {
					walked = append(walked, s)
					return nil
				})
				dump, err2 := file.Dump(e)
				if err := errors.Join(err, err2); err != nil || e.Size <= maxInline && !slices.Equal(walked, e.Elements) {
					t.Fatalf("%+v: walked %q, %v", e, walked, err)
				}
				if e.Type == "stream" && rdb.RestorableStream(dump)[0] > rdb.Stream3 {
					t.Fatalf("%+v: the stream is not converted", e)
				}
			}
		}
	})
}
