package scripts_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"

	"phonond/cluster/internal/group"
	"phonond/cluster/internal/group/grouptest"
	"phonond/fsm"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// echoScripts is a test script engine that runs a script's arguments as one command.
type echoScripts struct{ grouptest.LineScripts }

func (echoScripts) Run(ctx context.Context, _ string, call func([][]byte) resp.Value, _, _ string, _, argv [][]byte) (resp.Value, bool) {
	return call(argv), ctx.Err() == nil
}

// writes lists one example call, which changes the state, for every write command that scripts may use.
const writes = `
SET s 1
SET s 2 EX 100 GET
SETNX new 1
SETEX s 100 v
PSETEX s 100 v
GETSET s 10
MSET a 1 b 2
MSETNX c 1 d 2
INCR s
INCRBY s 5
DECR s
DECRBY s 5
INCRBYFLOAT s 1.5
APPEND s x
SETRANGE s 1 y
SETBIT bits 7 1
SETBIT bits 7 1
BITFIELD bits SET u8 0 3
BITOP NOT not bits
PFADD hll a b
PFMERGE merged hll
PFDEBUG TODENSE hll
PFDEBUG GETREG merged
GETEX s EX 100
GETEX s PERSIST
GETEX a PXAT 1
GETDEL b
DELEX c IFEQ 1
DELIFEQ d 2
EXPIRE s 100 NX
PEXPIRE s 200000 GT
EXPIREAT s 9000000000
PEXPIREAT s 9000000000000
PERSIST s
EXPIRE new -1
EXPIREAT s 1
SET s v
PEXPIREAT s 1
HSET h f 1 g 2
HMSET h f 1
HSETNX h n 1
HINCRBY h f 0
HINCRBYFLOAT h f 1.5
HDEL h f n
HDEL h g
RPUSH l 1 2 3
LPUSH l 0
LPUSHX l x
RPUSHX l y
LINSERT l BEFORE x w
LSET l 0 w
LREM l 1 x
LMOVE l m LEFT RIGHT
RPOPLPUSH l l
LPOP m
RPOP m
RPUSH m 1 2 3 4 5 6 7
LTRIM m 1 5
LMPOP 1 m LEFT
BLMPOP 0 1 m LEFT COUNT 9
SORT l ALPHA STORE sorted
XADD st 1-1 f v
XADD st 2-1 f v
XADD st MAXLEN 2 3-1 f v
XGROUP CREATE st team 0
XREADGROUP GROUP team one COUNT 2 STREAMS st >
XACK st team 2-1
XCLAIM st team two 0 3-1
XAUTOCLAIM st team one 0 0
XDEL st 3-1
XTRIM st MAXLEN 0
XSETID st 9-9
GEOADD points 13.36 38.12 a 15.09 37.5 b
GEORADIUS points 15 37 200 km STORE near
GEORADIUSBYMEMBER points a 1 km STOREDIST near
GEOSEARCHSTORE near points FROMMEMBER b BYBOX 400 400 km
SADD set 1 2 3 4
SREM set 1
SMOVE set other 2
SPOP other
SPOP set 1
SUNIONSTORE union set other
SINTERSTORE inter set union
SDIFFSTORE diff set nosuch
SDIFFSTORE diff set set
SPOP union 9
ZADD z 1 a 2 b 3 c 4 d 5 e 6 f 7 g 8 h 9 i
ZADD z INCR 1 a
ZINCRBY z 1 a
ZREM z a
ZPOPMIN z
ZPOPMAX z
ZMPOP 1 z MIN
BZMPOP 0 1 z MAX
ZRANGESTORE range z 0 -1
ZUNIONSTORE sum 2 z range
ZINTERSTORE both 2 z range
ZDIFFSTORE less 2 z nosuch
ZREMRANGEBYRANK sum 0 0
ZREMRANGEBYSCORE both -inf +inf
ZREMRANGEBYLEX less - +
XADD x * f v
XADD x MAXLEN 1 * f v
XADD x 9000000000000000-5 f v
XADD x 9000000000000000-* f v
XGROUP CREATE x g 0
XGROUP CREATECONSUMER x g c
XREADGROUP GROUP g d COUNT 2 STREAMS x >
XCLAIM x g c 0 9000000000000000-5
XAUTOCLAIM x g e 0 0
XACK x g 9000000000000000-5
XGROUP SETID x g 0
XGROUP DELCONSUMER x g c
XGROUP DESTROY x g
XDEL x 9000000000000000-5
XTRIM x MAXLEN 0
XSETID x 9000000000000001
RENAME z y
RENAMENX y z
COPY z y
DEL z
UNLINK y
RESTORE dumped 0 DUMP
RESTORE dumped 1 DUMP REPLACE ABSTTL
MOVE l 9
SWAPDB 8 9
FLUSHDB
FLUSHALL
`

// The command that is logged for a script's call must cause the same keyspace events as the call itself. The
// test fails if the constant writes omits a write command.
func TestScriptWritesEmitSameKeyspaceEventsAsDirectCommands(t *testing.T) {
	grouptest.Run(t, func(r *grouptest.Harness) {
		var mu sync.Mutex
		var outcomes []string
		r.Configure = func(c *group.Config) {
			c.Scripts.Engine = echoScripts{}
			c.Machine.Events = func() fsm.EventClass { return fsm.EventAll | fsm.EventNew }
			c.Outbox = grouptest.LeadersEvents(func(events []fsm.Event) {
				mu.Lock()
				defer mu.Unlock()
				for _, e := range events {
					outcomes = append(outcomes, e.Name+" "+e.Key)
				}
			})
		}
		r.OpenAll()
		n := r.Leader()
		n.Must("SET", "given", "v")
		dumped := n.Read(grouptest.OneCall("DUMP", "given"))[0].Str
		n.Must("DEL", "given")
		take := func() []string {
			mu.Lock()
			defer mu.Unlock()
			defer func() { outcomes = nil }()
			return outcomes
		}
		take()
		covered := map[string]bool{}
		table := fsm.DataCommands()
		run := func(each func(words []string)) (all []string) {
			for line := range strings.Lines(strings.TrimSpace(writes)) {
				words := strings.Fields(line)
				covered[table.Lookup(grouptest.Call(words...).Args).Name] = true
				if i := slices.Index(words, "DUMP"); i > 0 {
					words[i] = dumped
				}
				each(words)
				all = append(all, fmt.Sprint(words, ": ", take()))
			}
			return all
		}
		want := run(func(words []string) { n.Must(words...) })
		got := run(func(words []string) {
			out := <-n.Evaluate(n.Request(grouptest.Call(append([]string{"EVAL", "call", "0"}, words...)...)))
			if out.Err != nil || out.Replies[0].IsError() {
				t.Fatalf("script calling %q failed: %+v", words, out)
			}
		})
		for i := range want {
			if got[i] != want[i] {
				t.Errorf("got %s\nwant %s", got[i], want[i])
			}
		}
		for _, spec := range table.Specs() {
			if spec.Has(command.Write) && !spec.Has(command.NoScript) && !spec.Has(command.Internal) && !covered[spec.Name] {
				t.Errorf("write command %s is missing from writes", spec.Name)
			}
		}
	}, "n1")
}
