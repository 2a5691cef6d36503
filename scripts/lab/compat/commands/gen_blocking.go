package commands

import (
	"slices"
	"strconv"
)

// blockSession generates blocking commands, and writes that serve them. If one command fills several keys on
// which a client waits, phonond may serve it from another key than Redis does (see package knowndiffs), and all
// later replies would differ. So a session takes one of three forms: each client waits on one key; clients wait
// on several keys, but no transaction fills more than one; or clients move elements, and each command adds at
// most one.
func blockSession(d *generator) (steps []step) {
	const waiters = 4
	d.plain = true
	waits := waitsForOne
	serves := servesAll
	maxWrites := 3
	switch d.IntN(4) {
	case 0:
		waits, maxWrites = waitsForAny, 1
	case 1:
		waits = waitsToMove
		serves = servesOne
		maxWrites = 1
	}
	for len(steps) < length/4 {
		switch n := d.IntN(20); {
		case n < 8:
			args := d.command(waits[d.IntN(len(waits))])
			steps = append(steps, step{conn: 1 + d.IntN(waiters), op: opSend, args: args})
		case n < 9:
			args := []string{"CLIENT", "UNBLOCK", "@" + strconv.Itoa(1+d.IntN(waiters))}
			if d.chance(2) {
				args = append(args, d.one("TIMEOUT", "ERROR"))
			}
			steps = append(steps, step{args: args})
		case n < 10 && maxWrites > 1:
			steps = append(steps, step{args: []string{"SWAPDB", "0", "1"}})
		case n < 11:
			steps = append(steps, step{args: []string{"MULTI"}})
			for range 1 + d.IntN(maxWrites) {
				steps = append(steps, d.serve(serves)...)
			}
			steps = append(steps, step{args: []string{"EXEC"}})
		default:
			steps = append(steps, d.serve(serves)...)
		}
	}
	return steps
}

// serve returns a random write that may wake blocked clients. If the write has a destination key, that key is
// deleted first, because Redis does not wake clients on an overwrite.
func (d *generator) serve(serves []node) []step {
	args := d.command(serves[d.IntN(len(serves))])
	var to string
	var from []string
	switch last := len(args) - 1; args[0] {
	case "SORT":
		to, from = args[last], args[1:2]
	case "ZUNIONSTORE":
		to, from = args[1], args[3:]
	default:
		return []step{{args: args}}
	}
	if slices.Contains(from, to) {
		if args[0] == "SORT" { // SORT with STORE would overwrite its source, a sorted set, with a list
			return nil
		}
		return []step{{args: args}}
	}
	return []step{{args: []string{"DEL", to}}, {args: args}}
}

var waitsForOne = templates(`
BLPOP|BRPOP lkey 0
BLMPOP 0 1 lkey LEFT|RIGHT ( COUNT 1|2|10 )
BZPOPMIN|BZPOPMAX zkey 0
BZMPOP 0 1 zkey MIN|MAX ( COUNT 1|2|10 )
XREAD BLOCK 0 ( COUNT 1 ) STREAMS Xkey $
XREADGROUP GROUP g consumer BLOCK 0 ( COUNT 1 ) STREAMS Xkey unread
`)

var waitsForAny = templates(`
BLPOP|BRPOP lkey... 0
BLMPOP 0 #lkey LEFT|RIGHT ( COUNT 1|2|10 )
BZPOPMIN|BZPOPMAX zkey... 0
BZMPOP 0 #zkey MIN|MAX ( COUNT 1|2|10 )
`)

var waitsToMove = slices.Concat(waitsForAny, templates(`
BLMOVE lkey lkey LEFT|RIGHT LEFT|RIGHT 0
BRPOPLPUSH lkey lkey 0
`))

// servesOne are templates of writes that add at most one element for a blocked client.
var servesOne = templates(`
LPUSH|RPUSH lkey value
LPUSH|RPUSH lkey value
LPUSHX lkey value
ZADD zkey score member
ZINCRBY zkey score member
LMOVE lkey lkey LEFT|RIGHT LEFT|RIGHT
RPOPLPUSH lkey lkey
DEL key key
SET key value
LPOP lkey
ZPOPMIN zkey
LRANGE lkey 0 -1
ZRANGE zkey 0 -1 WITHSCORES
`)

var servesAll = templates(`
LPUSH|RPUSH lkey value...
LPUSH|RPUSH lkey value...
LPUSHX lkey value
ZADD zkey score member
ZADD zkey score member score member
ZINCRBY zkey score member
LMOVE lkey lkey LEFT|RIGHT LEFT|RIGHT
RPOPLPUSH lkey lkey
RENAME key key
COPY key key REPLACE
SORT lkey ALPHA STORE lkey
ZUNIONSTORE zkey 2 zkey zkey
DEL key key
SET key value
LPOP lkey
ZPOPMIN zkey
LRANGE lkey 0 -1
ZRANGE zkey 0 -1 WITHSCORES
XADD Xkey 9-* f value
XADD Xkey 9-* f value
XGROUP CREATE Xkey g 0 MKSTREAM
XGROUP CREATE Xkey g 0 MKSTREAM
XGROUP DESTROY Xkey g
XPENDING Xkey g
EVAL return(redis.call('rpush',KEYS[1],'a','b')) 1 lkey
`)
