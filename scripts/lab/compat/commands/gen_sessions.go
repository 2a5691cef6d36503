package commands

import (
	"slices"
	"strconv"
	"strings"
)

// kind is a category of random command sequence, such as scripts or Pub/Sub, with its generator.
type kind struct {
	name     string
	weight   int // how often this category is chosen, relative to the others
	generate func(d *generator) []step
}

var kinds = []kind{
	{"data", 50, dataSession},
	{"untagged", 8, untaggedSession},
	{"multi", 14, multiSession},
	{"script", 10, scriptSession},
	{"function", 1, functionSession}, // rare, because loading a library is slow
	{"notify", 5, notifySession},
	{"server", 5, serverSession},
	{"pubsub", 4, pubsubSession},
	{"block", 4, blockSession},
	{"large", 4, largeSession},
}

// length is the approximate number of commands in one random sequence.
const length = 400

// pick returns a random command from one of the lists.
func pick(d *generator, lists ...[]node) step {
	for {
		list := lists[d.IntN(len(lists))]
		s := step{args: capTimeout(d.command(list[d.IntN(len(list))]))}
		if !pops(s) || len(s.args) == 3 && slices.Contains([]string{"0", "100", "-1", "x", ""}, s.args[2]) {
			return s
		}
	}
}

// pops reports whether a step is an SPOP, after which the set differs between servers unless all or none of its
// members were popped.
func pops(s step) bool { return strings.EqualFold(s.args[0], "SPOP") }

// capTimeout shortens a blocking command's timeout, since there may be no write that wakes it.
func capTimeout(args []string) []string {
	short, most := "0.02", 1.0 // replacement and maximum timeout, in seconds
	if strings.HasPrefix(nameOf(args), "xread") {
		short, most = "20", 1000
	}
	if at := timeoutAt(args); at > 0 && at < len(args) {
		if n, err := strconv.ParseFloat(args[at], 64); err == nil && (n == 0 || n > most) {
			args[at] = short
		}
	}
	return args
}

// timeoutAt returns the index of a command's timeout, or 0.
func timeoutAt(args []string) int {
	switch nameOf(args) {
	case "client|pause":
		return 2
	case "blpop", "brpop", "blmove", "brpoplpush", "bzpopmin", "bzpopmax":
		return len(args) - 1
	case "blmpop", "bzmpop":
		return 1
	case "xread", "xreadgroup":
		return slices.IndexFunc(args, func(a string) bool { return strings.EqualFold(a, "BLOCK") }) + 1
	}
	return 0
}

// dataSession generates commands on keys of one group.
func dataSession(d *generator) (steps []step) {
	for len(steps) < length {
		switch n := d.IntN(100); {
		case n < 55:
			s := pick(d, single)
			if d.chance(150) && len(s.args) > 1 && strings.HasPrefix(s.args[1], d.tag) {
				s.args[1] = d.one("", "\x00\xff", "{}", "{t", long) // keys that may belong to any group
			}
			steps = append(steps, s)
		case n < 86:
			steps = append(steps, pick(d, multiple))
		case n < 94:
			steps = append(steps, pick(d, whole))
		case n < 95:
			steps = append(steps, pick(d, waiting))
		default:
			steps = append(steps, d.composite()...)
		}
	}
	return steps
}

// composite returns a random multi-step operation.
func (d *generator) composite() []step {
	switch d.IntN(10) {
	case 0:
		return []step{{op: opPop, args: []string{"SPOP", d.key("e")}}}
	case 8:
		copied := d.tag + "counted"
		return []step{{args: []string{"COPY", d.key("P"), copied}}, {args: []string{"PFCOUNT", copied}}, {args: []string{"DEL", copied}}}
	case 1:
		return []step{{op: opPop, args: []string{"SPOP", d.key("e"), d.one("1", "2", "3")}}}
	case 2:
		return d.sample("SRANDMEMBER", d.key("e"), "SMEMBERS", "")
	case 3:
		return d.sample("HRANDFIELD", d.key("h"), "HGETALL", "WITHVALUES")
	case 4:
		return d.sample("ZRANDMEMBER", d.key("z"), "ZRANGE", "WITHSCORES", "0", "-1", "WITHSCORES")
	case 5:
		return []step{{op: opScan, args: d.expand(nil, iterations[d.IntN(len(iterations))])}}
	case 6, 7:
		copying := []string{d.one("COPY", "COPY", "COPY", "DAMAGE"), d.key(""), d.key(""), d.one("0", "0", "1000000", "-1", "x", "")}
		for _, option := range []string{"REPLACE", "ABSTTL", "IDLETIME 5", "FREQ 3", "IDLETIME -1", "x"} {
			if d.chance(4) {
				copying = append(copying, strings.Fields(option)...)
			}
		}
		return []step{{op: opCopy, args: copying}}
	}
	return d.expiry()
}

var iterations = templates(`
SCAN 0 < COUNT 1|3|100 , MATCH pattern , TYPE type >
SSCAN ekey 0 < COUNT 1|3|100 , MATCH pattern >
HSCAN hkey 0 < COUNT 1|3|100 , MATCH pattern >
ZSCAN zkey 0 < COUNT 1|3|100 , MATCH pattern >
`)

// sample returns a command that chooses elements at random, and one that returns all elements.
func (d *generator) sample(name, key, whole, with string, more ...string) []step {
	args := []string{name, key}
	if !d.chance(4) {
		args = append(args, d.one("1", "2", "-1", "-3", "5"))
		if with != "" && d.chance(2) {
			args = append(args, with)
		}
	}
	return []step{{args: args, rule: &rule{counted: true, sampled: true}}, {args: append([]string{whole, key}, more...)}}
}

// expiry lets a key expire, and then reads it.
func (d *generator) expiry() (steps []step) {
	key := d.key("")
	add := func(args ...string) { steps = append(steps, step{args: args}) }
	switch d.IntN(6) {
	case 5:
		add("SET", key, "v", d.one("EXAT", "PXAT"), "1000000000")
	case 0:
		add("SET", key, "v", "PX", "1")
	case 1:
		add("PEXPIRE", key, "1")
	case 2:
		add("PSETEX", key, "2", "v")
	case 3:
		add("SET", key, "v")
		add("EXPIREAT", key, d.one("1", "1000000000"))
	case 4:
		add("PEXPIRE", key, "-5")
	}
	// Recreate the key first, so that PEXPIRE takes effect and the key expires soon.
	if args := steps[len(steps)-1].args; args[0] == "PEXPIRE" {
		steps = slices.Insert(steps, 0, step{args: []string{"DEL", key}}, step{args: []string{"RPUSH", key, "a", "b"}})
	}
	steps = append(steps, step{op: opAwaitExpiry, args: []string{key}, rule: &rule{kind: true}})
	for range 2 {
		template := single[d.IntN(len(single))]
		args := d.command(template)
		if len(args) > 1 && strings.HasPrefix(args[1], d.tag) {
			args[1] = key
		}
		steps = append(steps, step{args: args})
	}
	return steps
}

// scattered are templates of multi-key commands whose keys may span Raft groups.
var scattered = templates(`
DEL|UNLINK key...
DEL|UNLINK|EXISTS|TOUCH|MGET key key key key key key
EXISTS|TOUCH key...
MGET key... key...
MSET key value key value ( key value )
MSET key value key
DBSIZE ( x )
KEYS pattern
RANDOMKEY ( x )
FLUSHDB ( SYNC|ASYNC|x )
SCAN cursor COUNT 1000 ( MATCH pattern )
`)

// untaggedSession generates commands on keys of all groups.
func untaggedSession(d *generator) (steps []step) {
	d.tag = ""
	for len(steps) < length {
		switch d.IntN(20) {
		case 0:
			steps = append(steps, step{op: opScan, args: d.expand(nil, iterations[0])})
		case 1:
			steps = append(steps, step{args: []string{"DBSIZE"}})
		case 2, 3, 4, 5, 6, 7:
			if s := pick(d, scattered); !strings.HasPrefix(s.args[0], "FLUSH") || d.chance(10) {
				steps = append(steps, s)
			}
		default:
			if s := pick(d, single); strings.ToUpper(s.args[0]) != "SORT" { // skip SORT: its BY and GET patterns must stay within one group
				steps = append(steps, s)
			}
		}
	}
	return steps
}

// multiSession generates interleaved transactions on several connections.
func multiSession(d *generator) (steps []step) {
	control := func(conn int, args ...string) { steps = append(steps, step{conn: conn, args: args}) }
	in := [3]bool{} // whether each connection is inside MULTI
	control(0, "MSET", "{t}W1", "v", "{t}W2", "v", "{t}W3", "v")
	for len(steps) < length {
		conn := d.IntN(3)
		switch n := d.IntN(100); {
		case n < 12 && !in[conn]:
			control(conn, "MULTI")
			in[conn] = true
		case n < 25 && in[conn]:
			control(conn, d.one("EXEC", "EXEC", "EXEC", "DISCARD"))
			in[conn] = false
		case n < 33: // send EXISTS before WATCH: a missing watched key is a known difference (package knowndiffs)
			keys := d.expand(nil, watched)
			control(conn, append([]string{"EXISTS"}, keys...)...)
			control(conn, append([]string{"WATCH"}, keys...)...)
		case n < 45:
			control(conn, d.one("SET", "APPEND", "SET", "DEL"), d.key("W"), d.one("v", "{t}W1"))
		case n < 47:
			control(conn, "UNWATCH")
		case n < 49:
			control(conn, d.one("MULTI", "EXEC", "DISCARD", "nosuch", "PING", "SELECT"), d.one("x", "0"))
		case n < 50:
			steps = append(steps, step{conn: conn, args: pick(d, waiting).args})
		case n < 51 && !in[conn]: // only outside MULTI: a whole-keyspace read would make the transaction span all groups
			steps = append(steps, step{conn: conn, args: pick(d, reading).args})
		default:
			for range 1 + d.IntN(4) {
				s := pick(d, single, multiple)
				s.conn = conn
				steps = append(steps, s)
			}
		}
	}
	return steps
}

// watched is the template for watched keys, some of which do not exist.
var watched = parse("Wkey...")

// serverSession generates connection and server commands.
func serverSession(d *generator) (steps []step) {
	for len(steps) < length {
		d.plain = false
		s := pick(d, serverTemplates)
		if strings.HasSuffix(strings.ToLower(s.args[0]), "unsubscribe") {
			s.args = s.args[:min(len(s.args), 2)] // at most one channel, because UNSUBSCRIBE sends a reply for each
		}
		switch d.IntN(10) {
		case 0:
			d.plain = true // only valid commands: Redis would parse a malformed numkeys with atoi
			s.args = append([]string{"COMMAND", "GETKEYS"}, pick(d, single, multiple, keyed).args...)
		case 1:
			d.plain = true
			s.args = append([]string{"COMMAND", "GETKEYSANDFLAGS"}, pick(d, single, multiple, keyed).args...)
		case 2:
			s = pick(d, single, multiple)
		}
		if name := nameOf(s.args); name == "command|info" && len(s.args) == 2 || name == "command" {
			s.rule = &rule{kind: true} // the reply lists every command, so compare only its type
		}
		s.conn = d.IntN(2)
		steps = append(steps, s)
		if nameOf(s.args) == "script|debug" { // turn debugging off, or Redis would debug the next script
			steps = append(steps, step{conn: s.conn, args: []string{"SCRIPT", "DEBUG", "NO"}})
		}
	}
	return steps
}

// keyed are commands whose key positions are not fixed.
var keyed = templates(`
EVAL|EVALSHA|EVAL_RO value #key value...
OBJECT ENCODING|x key
MEMORY USAGE key
ZUNIONSTORE key #key
SORT key < BY sortby , STORE key >
BLMPOP 0 #key LEFT
LMPOP #key LEFT
WATCH key...
PING
MULTI
GET
`)

// notifySession generates writes, and collects their keyspace notifications.
func notifySession(d *generator) []step {
	const watcher = 1
	classes := d.one("KEA", "KEA", "KA", "EA", "KEAn", "Kg$l", "Eshz", "KEg", "")
	steps := []step{
		{args: []string{"CONFIG", "SET", "notify-keyspace-events", classes}},
		{args: []string{"CONFIG", "GET", "notify-keyspace-events"}},
		{conn: watcher, op: opSubscriberSend, args: []string{"PSUBSCRIBE", "__key*__:*"}},
	}
	hear := step{conn: watcher, op: opReceive, args: []string{"events"}}
	for len(steps) < length {
		s := pick(d, single, single, multiple)
		if pops(s) {
			continue
		}
		steps = append(steps, s)
		if len(steps)%50 == 0 {
			steps = append(steps, hear)
		}
	}
	return append(steps, hear, step{args: []string{"CONFIG", "SET", "notify-keyspace-events", ""}})
}

// pubsubSession generates subscriptions and publications, and collects the messages.
func pubsubSession(d *generator) (steps []step) {
	const subscribers = 3
	messages := &rule{messages: true}
	for len(steps) < length/2 {
		conn := 1 + d.IntN(subscribers)
		switch n := d.IntN(20); {
		case n < 4:
			args := d.command(subscriptions[d.IntN(len(subscriptions))])
			if len(args) == 1 && strings.HasSuffix(strings.ToUpper(args[0]), "UNSUBSCRIBE") {
				continue // skip it: a bare UNSUBSCRIBE confirms the channels in an undefined order
			}
			steps = append(steps, step{conn: conn, op: opSubscriberSend, args: args})
		case n < 6:
			args := d.command(introspection[d.IntN(len(introspection))])
			steps = append(steps, step{args: args})
		case n < 8:
			steps = append(steps, step{conn: conn, op: opReceive, args: []string{"messages"}, rule: messages})
		default:
			steps = append(steps, step{args: d.command(publications[d.IntN(len(publications))])})
		}
	}
	for conn := range subscribers {
		steps = append(steps, step{conn: conn + 1, op: opReceive, args: []string{"messages"}, rule: messages})
	}
	return steps
}

var subscriptions = templates(`
SUBSCRIBE channel...
SSUBSCRIBE channel
PSUBSCRIBE chpattern...
UNSUBSCRIBE channel...
SUNSUBSCRIBE channel
PUNSUBSCRIBE chpattern...
PING
PING message
GET skey
PUBLISH channel message
`)

var publications = templates(`
PUBLISH channel message
SPUBLISH channel message
`)

var introspection = templates(`
PUBSUB CHANNELS ( chpattern )
PUBSUB SHARDCHANNELS ( chpattern )
PUBSUB NUMPAT
PUBSUB NUMSUB ( channel... )
PUBSUB SHARDNUMSUB ( channel... )
`)
