package mirrortoredis

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"
)

// copied returns the MONITOR lines of a transaction that copies a key to the mirror and records the progress.
func copied(second float64, client, node, key string) (lines []string) {
	for _, text := range []string{
		`"MULTI"`, fmt.Sprintf(`"SET" "%s" "\x00\"1"`, key), `"SELECT" "0"`,
		fmt.Sprintf(`"HMSET" "phonond:mirror:east" "version" "7" "writer" "%s"`, node), `"EXEC"`,
	} {
		lines = append(lines, fmt.Sprintf("%.6f [0 127.0.0.1:%s] %s", 1000+second, client, text))
	}
	return lines
}

// TestMirrorCheckerDetectsWriteFromReplacedNode runs the checker on MONITOR logs with and without a write from a deposed
// writer.
func TestMirrorCheckerDetectsWriteFromReplacedNode(t *testing.T) {
	before := slices.Concat(copied(0, "1", "east-1", "User.1"), copied(0.1, "1", "east-1", "User.2"))
	after := slices.Concat(copied(4, "2", "east-2", "User.1"), copied(4.1, "2", "east-2", "User.2"))
	for _, c := range []struct {
		name      string
		lines     []string
		takeovers int
		wrong     string // expected part of the violation; "" if none is expected
	}{
		{name: "a legitimate takeover", lines: slices.Concat(before, after), takeovers: 2},
		{
			name:      "and back again",
			lines:     slices.Concat(before, after, copied(8, "1", "east-1", "User.1")),
			takeovers: 3,
		},
		{
			name:      "too early",
			lines:     slices.Concat(before, copied(1, "2", "east-2", "User.1")),
			takeovers: 2,
			wrong:     "east-2 took over east",
		},
		{
			name:      "a transaction of the old writer",
			lines:     slices.Concat(before, after, copied(4.2, "1", "east-1", "User.1")),
			takeovers: 3,
			wrong:     "east-1 took over east",
		},
		{
			name:      "a single write of the old writer",
			lines:     slices.Concat(before, after, []string{`1004.200000 [0 127.0.0.1:1] "DEL" "User.1"`}),
			takeovers: 2,
			wrong:     "although east-2 is the writer",
		},
		{
			name: "a script of the old writer",
			lines: slices.Concat(before, after, []string{
				`1004.200000 [0 127.0.0.1:1] "EVAL" "x" "0"`,
				`1004.200000 [0 lua] "DEL" "User.1"`,
			}),
			takeovers: 2,
			wrong:     "although east-2 is the writer",
		},
		{
			name:      "another connection",
			lines:     slices.Concat(before, after, []string{`1004.200000 [0 127.0.0.1:3] "DEL" "User.1"`}),
			takeovers: 2,
			wrong:     "which never updated a cursor",
		},
		{
			name:      "a reader",
			lines:     slices.Concat(before, after, []string{`1004.200000 [0 127.0.0.1:3] "GET" "User.1"`}),
			takeovers: 2,
		},
	} {
		var calls []call
		for _, line := range c.lines {
			x, err := parseCall(line)
			if err != nil {
				t.Fatal(err)
			}
			calls = append(calls, x)
		}
		takeovers, wrong := checkWrites(calls, map[string]bool{"set": true, "del": true, "hmset": true})
		if len(takeovers) != c.takeovers || (len(wrong) > 0) != (c.wrong != "") || !strings.Contains(strings.Join(wrong, "\n"), c.wrong) {
			t.Errorf("%s: %d takeovers, wrong: %q", c.name, len(takeovers), wrong)
		}
	}
}

func TestParseMonitorLine(t *testing.T) {
	c, err := parseCall(`1797542877.132023 [5 127.0.0.1:53968] "SET" "a\n\"" "\x00\xff\\x" ""`)
	if err != nil || c.db != 5 || c.client != "127.0.0.1:53968" ||
		!slices.Equal(c.args, []string{"SET", "a\n\"", "\x00\xff\\x", ""}) || c.at.UnixMicro() != 1797542877132023 {
		t.Errorf("%+v, %v", c, err)
	}
	for _, line := range []string{"", "OK", `1.2 [0 x] SET`, `1.2 [x y] "SET"`} {
		if c, err := parseCall(line); err == nil {
			t.Errorf("%q was read as %+v", line, c)
		}
	}
}

func TestMirrorCheckerDetectsDecreasingCounter(t *testing.T) {
	writes := map[string]bool{"set": true, "del": true}
	for _, c := range []struct {
		calls [][]string
		wrong int
	}{
		{calls: [][]string{
			{"SET", "Counter.1", "1"},
			{"SET", "Counter.2", "7"},
			{"SET", "Counter.1", "3"},
			{"SET", "Counter.1", "3"},
			{"GET", "Counter.1"},
		}},
		{calls: [][]string{{"SET", "Counter.1", "2"}, {"SET", "Counter.1", "1"}, {"SET", "Counter.1", "2"}}, wrong: 1},
		{calls: [][]string{{"SET", "Counter.1", "2"}, {"DEL", "Counter.1"}, {"SET", "Counter.1", "2"}}, wrong: 1},
	} {
		var calls []call
		for _, args := range c.calls {
			calls = append(calls, call{args: args})
		}
		if grown, wrong := checkCounters(calls, writes); len(wrong) != c.wrong || grown < 2 {
			t.Errorf("%v: %d times written, wrong: %q", c.calls, grown, wrong)
		}
	}
}

func TestMirrorLagIsMeasuredFromValueTimestamp(t *testing.T) {
	written := time.Unix(1000, 0)
	copied := call{at: written.Add(time.Second), args: []string{"SET", "Load.1", timestamped(written)}}
	if lag, ok := lagOf(copied); !ok || lag != time.Second {
		t.Errorf("%v, %v", lag, ok)
	}
	if _, ok := lagOf(call{args: []string{"SET", "Load.1", "1"}}); ok {
		t.Error("lagOf accepts a value without a timestamp")
	}
}
