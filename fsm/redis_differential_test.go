package fsm

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"phonond/redisproto/resp"
	"phonond/scripts/harness/proctest"
)

var differ = flag.Int("differ", 20000, "how many random commands are compared with Redis")

// sample maps each placeholder in forms to the arguments that may replace it.
var sample = map[string][]string{
	"lexkey": {"lex", "lex2"},
	"sketch": {"hll1", "hll2", "hll3"}, // HyperLogLogs get keys of their own, because PFCOUNT modifies them in Redis
	"key":    {"a", "b", "c", "d", "e", "{x}1", ""},
	"field":  {"f", "g", "h", "1", "2", ""},
	"member": {"m", "n", "o", "1", "2", "3", "-5", ""},
	"value":  {"v", "", "10", "-3", "3.5", "0", "abc", "9223372036854775807", "1e3", "01", " 1", "+1", "-0", "x\x00y", "hello world"},
	"int": {
		"0", "1", "2", "3", "-1", "-2", "5", "100", "-100", "x", "", "9223372036854775807", "-9223372036854775807",
		"-9223372036854775808", "9223372036854775806", "9223372036854775808", "4611686018427387904", "2147483648",
		"-2147483649", "4294967296", "1.5",
	},
	"float": {
		"0", "1", "2.5", "-1.5", "inf", "-inf", "+inf", "nan", "x", "", "1e5", "0.1", "3", "-0", "1e400", "0x10", " 1",
		"1e-400", ".5", "5.", "1e17", "123456789.123", "1.7976931348623157e308", "-1.7976931348623157e308", "5e-324",
		"9007199254740993", "0.1e-10", "1e21", "infinity", "1e", "0.30000000000000004",
	},
	"bound": {
		"0", "1", "(1", "2.5", "(2.5", "-inf", "+inf", "inf", "(inf", "(-inf", "(nan", "1e308", "5e-324", "((1", "x",
		"(", "", "-1", "3", "5",
	},
	"lex":     {"-", "+", "[m", "(m", "[n", "(o", "[", "(", "x", "", "[1"},
	"cursor":  {"0", "0", "0", "x", "", "99999999999999999999", "+0"},
	"rank":    {"1", "2", "3", "-1", "-2", "-100", "0", "x"},
	"pattern": {"*", "a*", "[a-c]", "?", "h*llo", "\\a", "", "[^a]*", "m", "[", "[^", "[a-", "*?", "[\\]x]", "{x}?", "\\"},
	"count":   {"1", "2", "10", "100", "0", "-1", "x", "9223372036854775808"},
	"numkeys": {"1", "1", "2", "2", "3", "0", "-1", "x", "9223372036854775807", "4294967297"},
	"db":      {"0", "1", "15", "16", "-1", "x"},
	"ttl": {
		"100000", "1000000", "-1", "0", "x", "9223372036854775807", "9223372036854775", "9223372036854776",
		"1000000000000", "-9223372036854775808", "-9223372036854775", "9223372036854775808",
	},
	"future":    {"4000000000", "0", "-1", "x", "9223372036854775807"},
	"future-ms": {"4000000000000", "0", "-1", "x", "9223372036854775807"},
	"unix":      {"4000000000", "1", "0", "-1", "x", "9223372036854775807"},
	"unix-ms":   {"4000000000000", "1", "0", "-1", "x", "9223372036854775807"},
	"bit":       {"0", "1", "1", "2", "-1", "x", "4294967296"},
	"offset":    {"0", "1", "7", "8", "9", "100", "1000", "-1", "x", "", "9223372036854775807", "4294967296", "+1"},
	"encoding":  {"u8", "i8", "u1", "i5", "u63", "i64", "i64", "u64", "i65", "u0", "i", "x", "", "I8", "u16", "i32"},
	"at":        {"0", "1", "7", "#0", "#1", "#2", "100", "-1", "#-1", "x", "", "#", "#x", "#9223372036854775807"},
	"small":     {"0", "1", "-1", "127", "128", "255", "256", "-128", "-129", "9223372036854775807", "-9223372036854775808", "x", "100000"},
	"by":        {"nosort", "*", "#", "w_*", "*->f", "{x}*->1", "*->", "a*b->c"},
	"timeout":   {"0", "1", "0.5", "-1", "x", "nan", "inf", "", "1e18", "-0.0001", " 1"},
	"sortable":  {"sl", "ss", "sz"},
	"dump":      {"", "x", "\x00\x01", "\x01\x00\x01v12345678", "0123456789abcdef"},
	"type":      {"string", "list", "set", "zset", "hash", "HASH", "none", "stream"},
	"stream":    {"st", "st", "st2", "a"},
	"id": {
		"1", "2", "3", "4", "5", "6", "7", "8", "9", "20", "1-1", "2-2", "3-0", "5-5", "0", "0-0", "0-1", "x", "",
		"1-x", "007", "$", ">", "-", "+", "3-*", "18446744073709551615", "18446744073709551615-18446744073709551614",
		"18446744073709551616", "1-1-1", "-1",
	},
	"new-id": {"1-*", "2-*", "3-*", "5-*", "6-*", "8-*", "9-*", "20-*", "0-*", "4", "7-7", "30", "x"},
	"edge": {
		"-", "+", "1", "2", "3", "(2", "(3-0", "5-5", "7", "(7", "(0", "(18446744073709551615-18446744073709551615",
		"x", "(", "(-", "",
	},
	"consumer":  {"c1", "c2", "c3", ""},
	"cg":        {"g1", "g1", "g1", "g2", "nosuch", "a\r\nb", "a\x00b"},
	"direction": {"LEFT", "RIGHT", "left", "x"},
	"lon":       {"13.361389", "15.087269", "13.5", "15", "-180", "180", "0", "181", "x", "inf", "nan"},
	"lat":       {"38.115556", "37.502669", "37.3", "37", "-85.05112878", "85.05112878", "0", "90", "x", ""},
	"length":    {"100", "200", "1000", "0", "1.5", "1e9", "inf", "-1", "x", "nan"},
	"unit":      {"km", "km", "mi", "KM", "m", "ft", "Mi", "yards", ""},
	"sha1":      {"5688a2541c9edd77746bcd2385e65ff3639a664f", "c3f8721cbb97f72bc19e972846bd7aaf91901658", "abc", ""},
}

// forms are the templates of random commands. A word that is a key of sample is replaced by one of its values.
// "word..." repeats one or more times, "(word)" is optional, and "a|b" is a choice.
var forms = strings.Split(strings.TrimSpace(`
SET key value (NX|XX) (GET) (EX|PX|KEEPTTL|x) (ttl)
SET key value
SET key value EXAT future
SET key value PXAT future-ms
SETNX key value
SETEX key ttl value
PSETEX key ttl value
GET key
GETSET key value
GETDEL key
GETEX key (EX|PX|PERSIST|x) (ttl)
MGET key...
MSET key value (key) (value)
MSETNX key value (key) (value)
INCR key
DECR key
INCRBY key int
DECRBY key int
INCRBYFLOAT key float
APPEND key value
STRLEN key
SETRANGE key count value
GETRANGE key int int
SUBSTR key int int
DEL key...
UNLINK key...
EXISTS key...
TOUCH key...
TYPE key
EXPIRE|PEXPIRE key ttl (NX|XX|GT|LT|x) (NX|GT|LT)
EXPIREAT key unix (NX|XX|GT|LT)
PEXPIREAT key unix-ms (NX|XX|GT|LT)
TTL key
PTTL key
EXPIRETIME key
PEXPIRETIME key
PERSIST key
RENAME key key
RENAMENX key key
COPY key key (DB) (db) (REPLACE)
MOVE key db
KEYS pattern
SCAN cursor COUNT 100 (MATCH) (pattern)
SCAN cursor TYPE type COUNT 100
DBSIZE
OBJECT ENCODING|REFCOUNT|IDLETIME|FREQ|x key
HSET key field value (field) (value)
HMSET key field value (field) (value)
HSETNX key field value
HGET key field
HMGET key field...
HGETALL key
HDEL key field...
HEXISTS key field
HLEN key
HKEYS key
HVALS key
HINCRBY key field int
HINCRBYFLOAT key field float
HSTRLEN key field
HSCAN key cursor (MATCH|COUNT) (pattern)
HRANDFIELD key 0|100|x (WITHVALUES|x)
SADD key member...
SREM key member...
SMEMBERS key
SCARD key
SISMEMBER key member
SMISMEMBER key member...
SPOP key 0|100|-1|x
SRANDMEMBER key 0|100|x
SMOVE key key member
SUNION|SINTER|SDIFF key...
SUNIONSTORE|SINTERSTORE|SDIFFSTORE key key...
SINTERCARD numkeys key... (LIMIT) (count)
SSCAN key cursor (MATCH|COUNT|x) (pattern)
LPUSH|RPUSH|LPUSHX|RPUSHX key value...
LPOP|RPOP key (count)
LRANGE key int int
LLEN key
LINDEX key int
LSET key int value
LREM key int value
LINSERT key BEFORE|AFTER|x value value
LTRIM key int int
LPOS key value (RANK) (rank) (COUNT) (count)
LPOS key value RANK rank COUNT count MAXLEN count
LMOVE key key direction direction
RPOPLPUSH key key
LMPOP numkeys key... direction (COUNT) (count)
ZADD key (NX|XX) (GT|LT) (CH) (INCR) float member
ZADD key (CH) float member float member
ZADD lexkey 0 member 0 member 0 member
ZREM lexkey member
ZINCRBY key float member
ZSCORE key member
ZMSCORE key member...
ZREM key member...
ZCARD key
ZCOUNT key bound bound
ZLEXCOUNT lexkey lex lex
ZRANGE key int int (REV) (WITHSCORES) (x)
ZRANGE key bound bound BYSCORE (REV) (LIMIT) (int) (int) (WITHSCORES)
ZRANGE lexkey lex lex BYLEX (REV) (LIMIT) (int) (int) (WITHSCORES)
ZREVRANGE key int int (WITHSCORES)
ZRANGEBYSCORE|ZREVRANGEBYSCORE key bound bound (WITHSCORES) (LIMIT) (int) (int)
ZRANGEBYLEX|ZREVRANGEBYLEX lexkey lex lex (LIMIT) (int) (int)
ZRANGESTORE key key int int (REV) (BYSCORE)
ZRANGESTORE key key bound bound BYSCORE LIMIT int int
ZRANK key member
ZREVRANK key member
ZREMRANGEBYRANK key int int
ZREMRANGEBYSCORE key bound bound
ZREMRANGEBYLEX lexkey lex lex
ZPOPMIN|ZPOPMAX key (count)
ZMPOP numkeys key... MIN|MAX|x (COUNT) (count)
ZRANDMEMBER key 0|100|x (WITHSCORES|x)
ZUNION|ZINTER numkeys key key (WEIGHTS) (float) (float) (AGGREGATE) (SUM|MIN|MAX|x) (WITHSCORES)
ZDIFF numkeys key key (WITHSCORES)
ZUNIONSTORE|ZINTERSTORE key numkeys key key (WEIGHTS) (float) (float) (AGGREGATE) (SUM|MIN|MAX|x)
ZDIFFSTORE key numkeys key key
ZINTERCARD numkeys key key (LIMIT) (count)
ZSCAN key cursor (MATCH|COUNT) (pattern)
GEOADD key (NX|XX|CH) (XX|CH) lon lat member (lon) (lat) (member)
GEOADD key lon lat member lon lat member lon lat member
GEOPOS|GEOHASH key member...
GEODIST key member member (unit)
GEOSEARCH key FROMLONLAT lon lat BYRADIUS length unit (WITHDIST) (WITHHASH) (WITHCOORD) (x)
GEOSEARCH key FROMMEMBER member BYBOX length length unit (COUNT) (count) (ANY) (ASC|DESC)
GEOSEARCH key (FROMMEMBER) (member) (FROMLONLAT) (lon) (lat) (BYRADIUS) length unit (BYBOX) (length) (length) (unit)
GEOSEARCHSTORE key key FROMLONLAT lon lat BYBOX|BYRADIUS length (length) unit (STOREDIST|ANY|WITHDIST|x)
GEORADIUS|GEORADIUS_RO key lon lat length unit (WITHDIST) (WITHCOORD) (ASC|DESC) (STORE|STOREDIST) (key)
GEORADIUSBYMEMBER|GEORADIUSBYMEMBER_RO key member length unit (WITHHASH) (ANY|ASC) (COUNT) (count) (STORE|STOREDIST) (key)
EVALSHA sha1 numkeys key
SETBIT key offset bit
GETBIT key offset
BITCOUNT key (int) (int) (BYTE|BIT|x)
BITCOUNT key int int (BYTE|BIT|x)
BITPOS key bit (int) (int) (BYTE|BIT|x)
BITOP AND|OR|XOR|NOT|x key key...
BITFIELD key GET encoding at
BITFIELD key (OVERFLOW) (WRAP|SAT|FAIL|x) SET encoding at small (OVERFLOW) (WRAP|SAT|FAIL) INCRBY encoding at small
BITFIELD key OVERFLOW WRAP|SAT|FAIL INCRBY encoding at small OVERFLOW SAT|FAIL|WRAP INCRBY encoding at small SET encoding at small
BITFIELD_RO key GET encoding at (GET|SET) (encoding) (at)
PFADD sketch member...
PFADD sketch int int int value value field
PFMERGE sketch sketch...
PFCOUNT sketch sketch sketch
PFCOUNT key key key
PFDEBUG DECODE|ENCODING|TODENSE|x sketch
GET|STRLEN|DEL sketch
LCS key key (LEN) (IDX) (MINMATCHLEN) (count) (WITHMATCHLEN)
LCS key key IDX MINMATCHLEN count WITHMATCHLEN
LPUSH sl small small small
SADD ss small small member
ZADD sz float small float member
DEL sortable
SET w_1|w_127|w_-1|w_x|w_0 value
SORT|SORT_RO key (ALPHA) (DESC) (LIMIT) (int) (int) (x)
SORT|SORT_RO sortable (ALPHA) (DESC) (LIMIT) (int) (int)
SORT|SORT_RO sl|sz BY by (DESC) (LIMIT) (int) (int) (GET) (by) (GET) (by)
SORT|SORT_RO ss BY by (DESC) (GET) (by) (GET) (by)
SORT sortable ALPHA (DESC) STORE key (GET) (by)
SORT sortable BY nosort STORE key
SORT sl|sz BY nosort (DESC) LIMIT int int
BLPOP|BRPOP key... timeout
BLMOVE key key direction direction timeout
BRPOPLPUSH key key timeout
BLMPOP timeout numkeys key... direction (COUNT) (count)
BZPOPMIN|BZPOPMAX key... timeout
BZMPOP timeout numkeys key... MIN|MAX|x (COUNT) (count)
SWAPDB 0|16|-1|x 0|16|x|1
DUMP nosuch
RESTORE key ttl dump (REPLACE|x) (ABSTTL) (IDLETIME|FREQ) (int)
RESTORE nosuch ttl dump (REPLACE|x) (ABSTTL) (IDLETIME|FREQ) (int)
SCRIPT EXISTS sha1...
SCRIPT FLUSH (SYNC|ASYNC|x)
MEMORY USAGE key (SAMPLES|x) (count)
XADD stream new-id field value (field) (value)
XADD stream new-id f value
XADD stream new-id f value g value
XADD stream (NOMKSTREAM) (MAXLEN|MINID) (=|~) (count) (LIMIT) (count) new-id f value
XADD stream MAXLEN|MINID (=|~) 5 new-id f value
XLEN stream
XRANGE stream edge edge (COUNT) (count)
XRANGE stream - +
XREVRANGE stream edge edge (COUNT) (count)
XREVRANGE stream + -
XDEL stream id...
XTRIM stream MAXLEN|MINID (=|~) count (LIMIT) (count)
XSETID stream id (ENTRIESADDED) (count) (MAXDELETEDID) (id)
XSETID stream 40-* 
XGROUP CREATE stream cg id (MKSTREAM) (ENTRIESREAD) (int)
XGROUP CREATE stream g1 0 MKSTREAM
XGROUP SETID stream cg id (ENTRIESREAD) (int)
XGROUP DESTROY stream cg
XGROUP CREATECONSUMER stream cg consumer
XGROUP DELCONSUMER stream cg consumer
XREAD (COUNT) (count) (BLOCK) (count) STREAMS stream id
XREAD (COUNT) (count) STREAMS stream stream id id
XREAD COUNT 2 (NOACK) STREAMS stream stream 0 0
XREADGROUP GROUP cg consumer (COUNT) (count) (BLOCK) (count) (NOACK) STREAMS stream id
XREADGROUP GROUP g1 consumer COUNT 2 STREAMS stream >
XREADGROUP GROUP g1 consumer (COUNT) (2) STREAMS stream stream > >|0
XREADGROUP GROUP g1 consumer STREAMS stream 0
XACK stream cg id...
XPENDING stream cg
XPENDING stream cg (IDLE) (0) edge edge count (consumer)
XPENDING stream g1 - + 10 (consumer)
XCLAIM stream cg consumer 0|x|-1 id (id) (id) (RETRYCOUNT) (count) (FORCE) (JUSTID) (LASTID) (id) (x)
XCLAIM stream g1 consumer 0 id id id (FORCE) (JUSTID)
XAUTOCLAIM stream cg consumer 0 edge (COUNT) (count) (JUSTID)
XAUTOCLAIM stream g1 consumer 0 0 (COUNT) (2) (JUSTID)
XINFO STREAM stream
XINFO STREAM stream FULL (COUNT) (count)
XINFO GROUPS stream
XINFO CONSUMERS stream cg
`), "\n")

// unorderedReplies lists the commands whose reply order is unspecified, with the number of consecutive elements that
// form one result.
var unorderedReplies = map[string]int{
	"keys": 1, "smembers": 1, "sunion": 1, "sinter": 1, "sdiff": 1, "hkeys": 1, "hvals": 1, "hgetall": 2, "spop": 1,
	"srandmember": 1, "hrandfield": 1, "zrandmember": 1, "scan": 1, "sscan": 1, "hscan": 2, "zscan": 2,
}

func randomArgs(rnd chooser, form string) []string {
	var args []string
	for word := range strings.FieldsSeq(form) {
		if strings.HasPrefix(word, "(") {
			if rnd.IntN(2) == 0 {
				continue
			}
			word = strings.Trim(word, "()")
		}
		n := 1
		if w, ok := strings.CutSuffix(word, "..."); ok {
			word, n = w, 1+rnd.IntN(3)
		}
		for range n {
			choices := strings.Split(word, "|")
			one := choices[rnd.IntN(len(choices))]
			if from, ok := sample[one]; ok {
				one = from[rnd.IntN(len(from))]
			}
			args = append(args, one)
		}
	}
	switch wrong := rnd.IntN(40); { // occasionally drop or add an argument
	case strings.HasPrefix(args[0], "EVAL"): // unlike phonond, Redis keeps the changes of a script that fails half-way
	case wrong == 0:
		args = args[:max(len(args)-1, 1)]
	case wrong == 1:
		args = append(args, "1000000")
	}
	if args[0] == "SWAPDB" && len(args) == 3 && args[1] == "0" && args[2] == "1" {
		args[2] = "0" // SWAPDB 0 0: only database 0 is compared; the transcript tests cover real swaps
	}
	if args[0] == "SPOP" && len(args) == 2 {
		args = append(args, "100") // a count of 100 selects all members; fewer would be chosen at random
	}
	return args
}

//test:long
func TestRandomCommandRepliesMatchRedis(t *testing.T) {
	for proto, seed := range map[int]uint64{2: 1, 3: 2} {
		t.Run(fmt.Sprintf("RESP%d", proto), func(t *testing.T) {
			r := newHarness(t)
			redis := connect(t, proctest.RunRedis(t), proto)
			rnd := rand.New(rand.NewPCG(seed, 0))
			bad := 0
			for n := 0; n < *differ/2 && bad < 30; n++ {
				r.clock = time.Now().UnixMilli() - testWall // keep the wall time in step with Redis
				if n%2000 == 1999 {
					redis.must(t, "FLUSHALL")
					r.do("FLUSHALL")
				}
				args := randomArgs(rnd, forms[rnd.IntN(len(forms))])
				want := redis.mustNotBlock(t, args...)
				got := onWire(t, r.do(args...), proto)
				if !equivalent(args, got, want) {
					bad++
					t.Errorf("%q\ngot  %s\nwant %s", args, show(got), show(want))
				}
			}
		})
	}
}

// withoutTimes zeroes the delivery and idle times in a stream reply.
func withoutTimes(v resp.Value) resp.Value {
	v.Elems = slices.Clone(v.Elems)
	n := len(v.Elems)
	for i := range v.Elems {
		delivery := v.Kind == resp.Array && n < 5 && i == n-2 && v.Elems[n-1].Kind == resp.Integer
		if v.Elems[i].Kind == resp.Integer && (delivery || i > 0 && slices.Contains([]string{"idle", "seen-time"}, v.Elems[i-1].Str)) {
			v.Elems[i] = resp.Int(0)
		}
		v.Elems[i] = withoutTimes(v.Elems[i])
	}
	return v
}

// equivalent compares two replies, ignoring the differences that the command allows.
func equivalent(args []string, got, want resp.Value) bool {
	name := strings.ToLower(args[0])
	switch name {
	case "pttl", "pexpiretime":
		return max(got.Int, want.Int)-min(got.Int, want.Int) < 1000
	case "randomkey":
		return got.Kind == want.Kind
	case "ttl", "expiretime":
		return max(got.Int, want.Int)-min(got.Int, want.Int) < 2
	case "xinfo", "xpending":
		got, want = withoutTimes(got), withoutTimes(want)
	case "memory":
		if want.Kind == resp.Integer {
			return got.Kind == want.Kind
		}
	case "sort", "sort_ro":
		if len(args) > 2 && args[1] == "ss" && strings.EqualFold(args[2], "BY") {
			got, want = sorted(got, 1), sorted(want, 1) // the order of an unsorted set is arbitrary
		}
		if want.IsError() && got.Kind == resp.Array {
			// Redis sometimes fails here spuriously, because errno is still set from an earlier command.
			return strings.HasPrefix(want.Str, "ERR One or more scores")
		}
	case "object":
		if want.Kind == resp.Integer && strings.EqualFold(args[1], "IDLETIME") { // a documented difference
			return strings.HasPrefix(got.Str, "ERR idle time not tracked")
		}
		// The encoding depends on how a value was created, and Redis shares small integers, so compare only the
		// reply type.
		if want.Kind == resp.Bulk || want.Kind == resp.Integer {
			return got.Kind == want.Kind
		}
	}
	if group, ok := unorderedReplies[name]; ok {
		if nondeterministic[name] && len(args) == 2 {
			return got.Kind == want.Kind
		}
		if strings.HasSuffix(name, "scan") && len(want.Elems) == 2 && len(got.Elems) == 2 {
			got, want = got.Elems[1], want.Elems[1]
		}
		if nondeterministic[name] && len(args) > 3 && len(want.Elems) > 0 && want.Elems[0].Kind != resp.Array {
			group = 2 // a flat RESP2 reply alternates names and values; RESP3 nests the pairs
		}
		got, want = sorted(got, group), sorted(want, group)
	}
	return cliText(got, "") == cliText(want, "")
}
