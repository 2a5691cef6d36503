package fsm

import (
	"slices"
	"strings"
	"testing"
	"time"

	"phonond/scripts/harness/proctest"
)

// maxFuzzCommands is the maximum number of commands in one input.
const maxFuzzCommands = 32

// FuzzCommands checks that a machine replies like a real redis-server to any sequence of commands. The first
// input byte selects the protocol version, the rest select the commands.
func FuzzCommands(f *testing.F) {
	for i := range uint64(16) {
		f.Add(randomTape(i, 200))
	}
	addr := proctest.RunRedis(f)
	all := slices.Concat(forms, moreForms(f))
	conns := []redisConn{connect(f, addr, 2), connect(f, addr, 3)}
	f.Fuzz(func(t *testing.T, program []byte) {
		choose := &tape{program}
		proto := choose.IntN(2)
		commands := [][]string{{"FLUSHALL"}, {"SCRIPT", "FLUSH"}}
		for choose.more() && len(commands) < maxFuzzCommands {
			commands = append(commands, randomArgs(choose, pick(choose, all...)))
		}
		var sent [][]string
		for _, args := range commands {
			sent = append(sent, nonBlocking(args)...)
		}
		replies, err := conns[proto].Pipe(sent)
		if err != nil {
			t.Fatalf("%q: %v", commands, err)
		}
		r := newHarness(t)
		for i, args := range commands {
			r.clock = time.Now().UnixMilli() - testWall // keep the wall time in step with Redis
			n := len(nonBlocking(args))
			got, want := onWire(t, r.do(args...), proto+2), commandReply(replies[:n])
			replies = replies[n:]
			if !equivalent(args, got, want) {
				t.Fatalf("%q\nafter %q\ngot  %s\nwant %s", args, commands[2:max(i, 2)], show(got), show(want))
			}
		}
	})
}

// moreForms returns command templates that only the fuzzer uses: destructive commands, and valid calls of the
// lock scripts, whose sources are read from a test transcript.
func moreForms(t testing.TB) []string {
	t.Helper()
	for _, s := range readTranscript(t, "testdata/script.txt") {
		args, err := splitArgs(s.command)
		if err != nil {
			t.Fatal(err)
		}
		for _, text := range args {
			if lockScripts[ScriptSHA([]byte(text))] != nil {
				sample["script"] = append(sample["script"], text)
			}
		}
	}
	sample["lockttl"] = []string{"100000", "1000000", "0", "-1", ""}
	return strings.Split(strings.TrimSpace(`
FLUSHDB (ASYNC|SYNC|x)
FLUSHALL (ASYNC|SYNC|x)
RANDOMKEY
SCRIPT LOAD script
EVAL script 1 key value lockttl
EVAL script 1 key value lockttl
EVALSHA sha1 1 key value lockttl
EVALSHA sha1 1 key value lockttl
`), "\n")
}
