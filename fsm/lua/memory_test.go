package lua

import (
	"fmt"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"phonond/fsm/lua/internal/vm"
	"phonond/redisproto/resp"
	"phonond/scripts/harness/virtualtime"
)

func liveHeap() int {
	var m runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&m)
	return int(m.HeapAlloc)
}

// Each script keeps or copies over 100 MB in a way that is easy to overlook.
func TestIndirectMemoryCountsTowardsScriptLimit(t *testing.T) {
	const big = `local big, t = string.rep('x', 1e6), {} `
	for name, script := range map[string]string{
		"loaded chunks":   `local s, t = string.rep('f{} ', 2000), {} for i = 1, 120 do t[i] = loadstring(s) end`,
		"inner functions": `local s, t = 'return function() ' .. string.rep('f{} ', 2000) .. 'end', {} for i = 1, 120 do t[i] = loadstring(s)() end`,
		"chunk names":     big + `for i = 1, 120 do t[i] = loadstring('', big .. i) end`,
		"ACL check":       big + `for i = 1, 120 do t[i] = big end redis.acl_check_cmd(unpack(t))`,
		"status replies":  big + `local ok = {ok = big .. '\n'} for i = 1, 120 do t[i] = ok end return t`,
	} {
		reply := runScript(New(Limits{Memory: 8 << 20, Time: time.Hour}), echo{}, script)
		if !strings.Contains(reply.Str, "ran out of memory") {
			t.Errorf("%s: reply = %.80q, want the error of the memory limit", name, reply.Str)
		}
	}
}

func TestUnpackedStringsDoNotKeepTheirInput(t *testing.T) {
	script := `local t, pad = {}, string.rep('x', 1e6)
for i = 1, 60 do local _, s = cmsgpack.unpack_one(cmsgpack.pack('a') .. pad) t[i] = s end
redis.call('measure')`
	before, grown := liveHeap(), 0
	if reply := runScript(New(untimed), hook{call: func() { grown = liveHeap() - before }}, script); reply.IsError() {
		t.Fatal(reply.Str)
	}
	if grown > 10<<20 {
		t.Errorf("60 short strings keep %d bytes", grown)
	}
}

func TestShortRepliesDoNotKeepTheirStrings(t *testing.T) {
	for _, ending := range []string{"return {ok = s}", "return {err = s}", "error({err = s})", "error(s)"} {
		e, before := New(untimed), liveHeap()
		var replies []resp.Value
		for range 30 {
			replies = append(replies, runScript(e, echo{}, `local s = 'x\0' .. string.rep('y', 1e6) `+ending))
		}
		if grown := liveHeap() - before; grown > 10<<20 {
			t.Errorf("%s: %d replies keep %d bytes", ending, len(replies), grown)
		}
		runtime.KeepAlive(replies)
	}
}

func TestCompiledSizeIsAnUpperBound(t *testing.T) {
	for _, unit := range []string{"f{}{}{}{}{}{}{}{}{} ", "x=x+x+x+x+x+x ", "x,x,x,x,x,x,x,x,x,x=1 ", "f'' ", "x=function()end "} {
		text := strings.Repeat(unit, 2000)
		before := liveHeap()
		program, err := vm.Compile("test", text)
		if size, bound := liveHeap()-before, vm.CompiledSize(text); err != nil || size > bound {
			t.Errorf("%q: compiled to %d bytes (%v), want at most %d", unit, size, err, bound)
		}
		runtime.KeepAlive(program)
	}
}

func TestCompiledScriptsAndLibrariesStayWithinTheirMemory(t *testing.T) {
	const limit = 4 << 20
	e := New(Limits{Shared: func() int64 { return 3 * limit }})
	before := liveHeap()
	for i := range 10 {
		text := fmt.Sprint("-- ", i, "\n", strings.Repeat("f{} ", 2000))
		_, errReply := e.CompileLibrary("#!lua name=l\n" + text)
		if e.Compile(shaOf(text), text).IsError() || errReply.IsError() {
			t.Fatal("a text did not compile")
		}
	}
	if grown := liveHeap() - before; grown > limit {
		t.Errorf("compiled texts take %d bytes, want at most %d", grown, limit)
	}
	if reply := runScript(e, echo{}, strings.Repeat("f{}", 300_000)); !strings.Contains(reply.Str, "too long") {
		t.Errorf("a script that compiles to over 100 MB got %q", reply.Str)
	}
}

func TestLargeScriptsTakeTurnsAndSmallOnesPass(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		const memory = 16 << 20
		e := New(Limits{Memory: memory, Time: 2500 * time.Millisecond, Shared: func() int64 { return 3 * memory }})
		var inside, completed, timedOut atomic.Int64
		slow := hook{call: func() {
			if inside.Add(1) > 2 {
				t.Error("more than two scripts hold their full memory")
			}
			time.Sleep(time.Second)
			inside.Add(-1)
		}}
		var wg sync.WaitGroup
		for range 7 {
			wg.Go(func() {
				switch reply := runScript(e, slow, `local s = string.rep(string.rep('x', 1e3), 5e3) redis.call('x')`); {
				case !reply.IsError():
					completed.Add(1)
				case strings.Contains(reply.Str, errNoRoom.Error()):
					timedOut.Add(1)
				}
			})
		}
		time.Sleep(time.Second / 2)
		began := time.Now()
		garbage := `for i = 1, 100 do local s = string.rep(string.rep('x', 1e3), 100) end return 1`
		if reply := runScript(e, echo{}, garbage); reply.Int != 1 || time.Since(began) > 0 {
			t.Errorf("a small script got %+v after %v", reply, time.Since(began))
		}
		wg.Wait()
		if completed.Load() != 4 || timedOut.Load() != 1 || e.gate.inside != 0 { // two others ran out of time inside
			t.Errorf("%d completed, %d timed out at the gate, and %d remain inside; want 4, 1 and 0",
				completed.Load(), timedOut.Load(), e.gate.inside)
		}
	})
}

type logged struct {
	echo
	message *string
}

func (l logged) Log(_ int, message string) { *l.message = message }

func TestLongLogMessageIsTruncated(t *testing.T) {
	var got string
	runScript(New(untimed), logged{message: &got}, `local s = string.rep('x', 1e5) redis.log(2, 'a', 1, s, s)`)
	if want := "a 1 " + strings.Repeat("x", maxLogMessage-4) + "... (195909 more bytes)"; got != want {
		t.Errorf("logged %d bytes that end with %q", len(got), got[max(len(got)-30, 0):])
	}
}
