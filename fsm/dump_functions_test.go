package fsm

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"phonond/scripts/harness/proctest"
)

// Redis must restore the output of DumpLibraries, and ParseLibraries must read what Redis dumps, including
// compressed payloads.
func TestLibrariesGoToRedisAndBack(t *testing.T) {
	redis := connect(t, proctest.RunRedis(t), 2)
	var codes []string
	for i, length := range []int{0, 10, 5000, 20000, 100000} {
		codes = append(codes, fmt.Sprintf("#!lua name=l%d\n--%s\xff\x00\nredis.register_function('f%d', function() end)", i, strings.Repeat("long ", length/5), i))
	}
	for n := range len(codes) + 1 {
		ours := DumpLibraries(codes[:n])
		if v := redis.must(t, "FUNCTION", "RESTORE", string(ours), "FLUSH"); v.IsError() {
			t.Fatalf("Redis refuses %d libraries: %s", n, v.Str)
		}
		theirs := redis.must(t, "FUNCTION", "DUMP").Str
		for _, dump := range []string{string(ours), theirs} {
			got, fault := ParseLibraries([]byte(dump))
			if slices.Sort(got); fault.IsError() || !slices.Equal(got, codes[:n]) {
				t.Errorf("%d libraries: %v, %.100q", n, fault, got)
			}
		}
	}
	if dump := redis.must(t, "FUNCTION", "DUMP").Str; len(dump) > 50000 {
		t.Errorf("Redis has compressed nothing: the dump has %d bytes", len(dump))
	}
}

func TestDamagedLibraries(t *testing.T) {
	dump := string(DumpLibraries([]string{"#!lua name=a\n"}))
	for at := range dump {
		bad := []byte(dump)
		bad[at] ^= 0x55
		for _, b := range []string{string(bad), dump[:at]} {
			if codes, fault := ParseLibraries([]byte(b)); fault.Str != errDumpChecksum.Str {
				t.Errorf("%q: %q, %v", b, codes, fault)
			}
		}
	}
	for _, bad := range []string{"\xf5", "\xf5\x05a", "\x00\x01v", "\xf5\x01a\x07", "\xf5\xc3\x40\x01", "\xf5\x81\xff\xff\xff\xff\xff\xff\xff\xff"} {
		if codes, fault := ParseLibraries([]byte(fixed([]byte(bad + "\x0a\x00" + "12345678")))); !fault.IsError() {
			t.Errorf("%q: %q", bad, codes)
		}
	}
}
