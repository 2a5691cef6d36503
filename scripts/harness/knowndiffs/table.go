package knowndiffs

import (
	"regexp"
	"slices"
	"strconv"
	"strings"

	"phonond/redisproto/resp"
)

// Table lists every known difference between phonond and Redis 7.0.
var Table = []Difference{
	{
		Commands: []string{"object|encoding"},
		What: "A hash or set reports the encoding that Redis would choose if a single command had stored it. A " +
			"string that `SETBIT` or `BITFIELD` leaves unchanged keeps its encoding. In a transaction, or after a " +
			"write in the same pipeline, every value reports the encoding it would get from a single command " +
			"under Redis's default settings.",
		Why: "A value's history is not part of the replicated state.",
		Is:  func(c Case) bool { return c.Want.Kind == resp.Bulk && c.Got.Kind == resp.Bulk },
	},
	{
		Commands: []string{"object|refcount"},
		What:     "The reference count is always 1.",
		Why:      "Keys never share values, not even small integers.",
		Is:       func(c Case) bool { return c.Want.Kind == resp.Integer && c.Got.Int == 1 },
	},
	{
		Commands: []string{"object|idletime"},
		What:     "The command fails for an existing key, as it does in Redis under an LFU policy.",
		Why:      "Reads do not record an access time.",
		Is: func(c Case) bool {
			belowLevel := c.Got.Kind == resp.Integer && c.Got.Int < c.Want.Int
			return c.Want.Kind == resp.Integer && (belowLevel || strings.HasPrefix(c.Got.Str, "ERR idle time not tracked"))
		},
	},
	{
		Commands: []string{"sscan", "hscan", "zscan"},
		What:     "A cursor that the server did not issue may return no elements of a small set, hash or sorted set.",
		Why:      "Redis returns all elements of a small value, whatever the cursor is.",
		Is: func(c Case) bool {
			return len(c.Args) > 2 && strings.Trim(c.Args[2], "+0") != "" && len(c.Want.Elems) == 2 && len(c.Got.Elems) == 2 &&
				c.Want.Elems[0].Str == "0" && c.Got.Elems[0].Str == "0" && len(c.Got.Elems[1].Elems) == 0
		},
	},
	{
		Commands: []string{"command|getkeys", "command|getkeysandflags"},
		What:     "A `numkeys` argument that is not a number counts as 0.",
		Why:      "Redis parses its leading digits. Both servers reject such a command.",
		Is: func(c Case) bool {
			return len(c.Args) > 4 && takesNumKeys.MatchString(c.Args[2]) && !wholeNumber.MatchString(c.Args[4])
		},
	},
	{
		Commands: []string{"command", "command|info"},
		What: "Entries have no command tips or key-spec notes, CLIENT has two subcommands from Redis 7.2, CLUSTER has only its read-only subcommands, and TIME, SCRIPT LOAD and the variants of EVAL and FCALL " +
			"lack the flags loading and stale. No command has the flag no_async_loading.",
		Why: "Clients do not use tips and notes. The subcommands and flags reflect phonond's behavior.",
		Is:  sameInfo,
	},
	{
		Commands: []string{"exec"},
		What: "`EXEC` may abort (reply nil) without a write if a key has been watched for longer than the " +
			"[limit](limits.md), or after a disaster recovery or a restore.",
		Why: "A watched key is registered in the replicated state, which does not know whether its client is still connected.",
	},
	{
		Commands: []string{"publish", "spublish", "exec"},
		What:     "If a RESP3 client publishes a message to itself in a transaction, the message arrives after the reply to EXEC.",
		Why:      "Redis 7.0 sends it in the middle of that reply, which no client can parse; Redis 7.2 behaves like phonond.",
	},
	{
		Commands: []string{"eval", "evalsha", "eval_ro", "evalsha_ro", "fcall", "fcall_ro"},
		What:     "Every script starts with the default settings of cjson, such as cjson.encode_sparse_array.",
		Why: "In Redis, a change lasts until the server exits. In phonond, another leader may run the next script, " +
			"and would not have the change.",
	},
	{
		Commands: []string{"monitor"},
		What:     "Commands that scripts call are not shown. Others are abridged after 256 KiB.",
		Why:      "MONITOR shows only what this node's clients send, and scripts run on the group's leader.",
	},
	{
		Commands: []string{"eval", "eval_ro"},
		What: "If keys live in several groups, DBSIZE and RANDOMKEY fail in a script. So do KEYS and SCAN, unless " +
			"their pattern names keys of the script's group; they then miss keys whose hash tag puts them in " +
			"another.",
		Why: "A script is run by the leader of one group, as Redis Cluster runs it on one node.",
	},
	{
		Commands: []string{"delex", "set"},
		What:     "Of Redis 8.4's conditions, only IFEQ and IFNE are supported. Digest conditions and the DIGEST command are not.",
		Why:      "The value of a lock is short, so its owner can compare the value itself.",
	},
	{
		Commands: []string{"script|debug"},
		What:     "YES and SYNC are rejected.",
		Why:      "The leader of the keys' group runs a script to completion, and cannot stop for a debugger.",
		Is: func(c Case) bool {
			return c.Want.Kind == resp.Simple && strings.HasPrefix(c.Got.Str, "ERR SCRIPT DEBUG is not supported")
		},
	},
	{
		Commands: []string{
			"del", "unlink", "exists", "touch", "mget", "mset", "dbsize", "keys", "scan", "randomkey", "flushdb",
			"flushall", "swapdb",
		},
		What: "If keys live in several regions, a transaction in which such a command needs more than one region is " +
			"rejected with CROSSSLOT at EXEC.",
		Why: "A transaction is one entry of one group's log.",
	},
	{
		Commands: []string{"blpop", "brpop", "blmove", "brpoplpush", "blmpop", "bzpopmin", "bzpopmax", "bzmpop"},
		What: "If one transaction, script, SWAPDB or push fills several keys, clients are served in the order of " +
			"their arrival, each from the first of its keys.",
		Why: "Redis uses the order in which the keys were filled or, for SWAPDB, hash table order.",
	},
	{
		Commands: []string{"blpop", "brpop", "blmove", "brpoplpush", "blmpop", "bzpopmin", "bzpopmax", "bzmpop"},
		What: "A client that waits for a key is also served when SORT or GEORADIUS with STORE, ZUNIONSTORE, " +
			"ZINTERSTORE, ZDIFFSTORE, ZRANGESTORE or GEOSEARCHSTORE overwrites another value with a list or a " +
			"sorted set.",
		Why: "Redis wakes waiting clients only if the key did not exist before. Otherwise they keep waiting, " +
			"although the list has elements.",
	},
	{
		Commands: []string{"eval", "eval_ro", "fcall", "fcall_ro"},
		What: "Scripts have no coroutines and no string.dump, and cannot call INFO, COMMAND, PUBSUB, CLUSTER, " +
			"SLOWLOG, MEMORY DOCTOR and STATS, LASTSAVE, LOLWUT, READONLY, READWRITE or ASKING.",
		Why: "A script is run by the leader of its keys' group, which has no access to the client's connection or " +
			"node, and every script must terminate.",
		Is: func(c Case) bool {
			return strings.Contains(c.Args[1], "type(coroutine)") && c.Want.Str == "table" &&
				strings.Contains(c.Got.Str, "nonexistent global variable 'coroutine'") ||
				strings.HasPrefix(c.Got.Str, "ERR Unknown Redis command called from script") && nodeCommand.MatchString(c.Args[1])
		},
	},
	{
		Commands: []string{"config|set"},
		What:     "notify-keyspace-events rejects the class m (key miss).",
		Why:      "Events are derived from state changes, and a read changes nothing.",
	},
	{
		Commands: []string{"wait"},
		What: "The reply is at most the requested number. It counts the followers, voters or not, that have the " +
			"connection's acknowledged writes to keys, in the group that has the fewest. Without writes, it counts " +
			"those of the group for commands without keys. After a disaster recovery of a group that the connection " +
			"has written to, it is 0 until the next write. While several voters join a group, a node outside it can " +
			"count the followers in the future quorum.",
		Why: "Each group has its own replicas. Raft acknowledges a write once a quorum has it, so only a call for " +
			"more followers waits.",
		Is: func(c Case) bool { return c.Want.Kind == resp.Integer && c.Got.Kind == resp.Integer },
	},
	{
		Commands: []string{"latency|doctor"},
		What:     "The advice is worded differently.",
		Why:      "The text is meant for humans.",
		Is:       func(c Case) bool { return c.Want.Kind == c.Got.Kind && !c.Got.IsError() },
	},
	{
		Commands: []string{"sort", "sort_ro", "eval", "eval_ro"},
		What:     "A valid number is never rejected because of an earlier command.",
		Why:      "Redis parses numbers with strtod, and may see a stale errno from an earlier command.",
		Is: func(c Case) bool {
			return strings.HasPrefix(c.Want.Str, "ERR One or more scores can't be converted into double") && !c.Got.IsError()
		},
	},
	{
		Commands: []string{"sort", "sort_ro"},
		What: "With ALPHA, BY and LIMIT, elements of equal weight keep the order that they have in the key, as they " +
			"do without LIMIT.",
		Why: "Redis uses an unstable sort when there is a LIMIT.",
		Is: func(c Case) bool {
			return has(c.Args, "ALPHA") && has(c.Args, "BY") && has(c.Args, "LIMIT") &&
				c.Want.Kind == resp.Array && c.Got.Kind == resp.Array && len(c.Want.Elems) == len(c.Got.Elems)
		},
	},
	{
		Commands: []string{"geosearch", "geosearchstore", "georadius", "georadius_ro", "georadiusbymember", "georadiusbymember_ro"},
		What:     "Among equidistant points, COUNT prefers those that a search without COUNT lists first.",
		Why:      "Redis uses an unstable sort when there is a COUNT.",
		Is: func(c Case) bool {
			return has(c.Args, "COUNT") && c.Want.Kind == resp.Array && c.Got.Kind == resp.Array && len(c.Want.Elems) == len(c.Got.Elems)
		},
	},
	{
		Commands: []string{"geosearchstore", "georadius", "georadiusbymember"},
		What:     "A distance that STOREDIST stores may differ in its last digits.",
		Why: "All replicas have to store the same number, so phonond does not use the C library's trigonometric " +
			"functions, as Redis does.",
	},
	{
		Commands: []string{"module|load", "module|loadex", "module|unload"},
		What:     "Modules cannot be loaded or unloaded. The error text differs from Redis's, and no setting enables them.",
		Why:      "All replicas have to execute a command in the same way. A module cannot guarantee that.",
		Is: func(c Case) bool {
			const refused = "ERR MODULE command not allowed"
			return strings.HasPrefix(c.Want.Str, refused) && strings.HasPrefix(c.Got.Str, refused)
		},
	},
	{
		Commands: []string{"exec", "eval", "evalsha", "fcall"},
		What:     "A long-running script never causes BUSY errors, or EXECABORT for EXEC.",
		Why: "A slow script does not block other commands, unless it conflicts repeatedly, or its request uses " +
			"lock or session state, depends on the clock, or has an EVALSHA of an unknown script or a built-in " +
			"lock script.",
	},
	{
		Commands: []string{
			"object|help", "memory|help", "slowlog|help", "latency|help", "script|help", "client|help", "command|help",
			"config|help", "pubsub|help", "cluster|help", "module|help", "function|help", "xgroup|help", "xinfo|help",
		},
		What: "HELP lists phonond's subcommands, with different wording.",
		Why:  "The text is meant for humans.",
		Is:   func(c Case) bool { return c.Want.Kind == c.Got.Kind && c.Got.Kind == resp.Array },
	},
	{
		Commands: []string{"zscan"},
		What:     "In a small sorted set, whole scores of 1e17 and more are shown with all digits.",
		Why:      "Redis does so while the set is a listpack, and a value's encoding history is not part of the replicated state.",
		Is:       func(c Case) bool { return equal(normalizeNumbers(c.Want), normalizeNumbers(c.Got)) },
	},
	{
		Commands: []string{
			"zadd", "zincrby", "zscore", "zmscore", "zrange", "zrevrange", "zrangebyscore", "zrevrangebyscore", "zscan",
			"zpopmin", "zpopmax", "zmpop", "bzpopmin", "bzpopmax", "bzmpop", "zunion", "zinter", "zdiff", "zrandmember",
		},
		What: "The score -0 becomes 0 in every sorted set.",
		Why: "Redis does the same for small sets, and treats -0 as equal to 0 in large ones. In phonond, scores do " +
			"not depend on the encoding.",
		Is: func(c Case) bool { return equal(normalizeZeros(c.Want), normalizeZeros(c.Got)) },
	},
	{
		Commands: []string{"dump", "restore"},
		What: "DUMP returns a [format](../develop/formats.md#dump) of phonond's own, which Redis does not read, unless the key " +
			"holds a stream. RESTORE reads both this format and Redis 7.0's.",
		Why: "A dump may be older than the server, and Redis's format changes with its versions.",
	},
	{
		Commands: []string{"xinfo|stream"},
		What:     "`radix-tree-keys` is the number of blocks of entries, and `radix-tree-nodes` one more.",
		Why:      "phonond does not index a stream's blocks with a radix tree.",
		Is:       func(c Case) bool { return equal(withoutRadixTree(c.Want), withoutRadixTree(c.Got)) },
	},
	{
		Commands: []string{"xadd", "xtrim"},
		What:     "With ~ and entries above 40 bytes, trimming may remove more or fewer entries than in Redis.",
		Why:      "Only whole blocks are removed. Redis also limits a block to 4096 bytes, but encodes numbers at different sizes.",
		Is: func(c Case) bool {
			return has(c.Args, "~") && c.Want.Kind == resp.Integer && c.Got.Kind == resp.Integer
		},
	},
	{
		Commands: []string{"xread", "xreadgroup"},
		What:     "If one transaction adds entries to several streams, a client blocked on them gets the entries of all of them.",
		Why:      "Redis returns the entries of the stream that was filled first, and the client asks again for the others.",
	},
	{
		Commands: []string{"client|tracking"},
		What: "Clients also get an invalidation of all keys after SWAPDB, after CLIENT TRACKING in a transaction, " +
			"when a group's leader changes, and when their node has had no contact with a group for three " +
			"seconds.",
		Why: "In these cases a key may have changed without the node's knowledge. Redis sends no invalidation for " +
			"SWAPDB, although it changes the values of keys.",
	},
	{
		Commands: []string{"client|tracking"},
		What: "For a script, only its declared keys are tracked. " +
			"With NOLOOP, a client keeps tracking a key that it has changed itself, and is notified of its own changes if the end of a session causes them.",
		Why: "Invalidations arrive from other nodes in batches, possibly while the client is reading a key again. " +
			"Scripts run on the leader, which does not report the keys that they read.",
	},
	{
		Commands: []string{"client|tracking"},
		What: "With BCAST, a client is notified only of keys that its user may read, and can have at most 1024 " +
			"prefixes. With REDIRECT, a user without full permissions can redirect only to its own connections.",
		Why: "A user should not see the keys of others, nor disturb their clients. The limit bounds the cost of " +
			"comparing a client's prefixes with each other.",
	},
	{
		Commands: []string{"monitor", "slowlog|get", "acl|log", "client|list"},
		What: "These commands, and keyspace events, show only the keys and channels that their user " +
			"[may see](permissions.md#what-a-user-sees). A user who may not read all keys sees no names of other " +
			"users' connections.",
		Why: "A user should not see the keys of others.",
	},
	{
		Commands: []string{"debug"},
		What:     "Only SLEEP and HELP are supported.",
		Why:      "The other subcommands inspect Redis's internals, or crash it.",
	},
	{
		Commands: []string{"shutdown", "replicaof", "slaveof"},
		What:     "SHUTDOWN is rejected, and REPLICAOF accepts NO ONE only.",
		Why:      "A node is stopped by a signal. Nodes replicate with Raft, and never from a Redis.",
	},
	{
		Commands: []string{"save", "bgsave", "bgrewriteaof", "lastsave"},
		What: "SAVE and BGSAVE are rejected: use [phononctl backup](../operate/backup.md). BGREWRITEAOF does nothing, " +
			"and LASTSAVE returns the current time.",
		Why: "Every acknowledged write is on the disks of a quorum, and nodes compact their logs automatically. There " +
			"is no RDB file that a script could copy.",
	},
	{
		Commands: []string{"config|get", "config|set"},
		What: "Only the settings that apply to phonond exist, and some are read-only. `lua-time-limit` has no " +
			"effect, and `requirepass` does not show the password.",
		Why: "The other settings concern Redis's files, replicas and data structures. A node is " +
			"[configured](configuration.md) by its file.",
	},
	{
		Commands: []string{
			"info", "role", "lolwut", "memory|usage", "memory|stats", "memory|doctor", "memory|malloc-stats",
			"command|docs", "command|info",
		},
		What: "The replies describe phonond's memory and commands, and report no Redis replicas.",
		Why:  "The replies keep Redis's format, so that tools can parse them.",
	},
	{
		Commands: []string{"cluster|info", "cluster|myid", "cluster|nodes", "cluster|slots", "cluster|shards", "cluster|keyslot"},
		What: "SLOTS, SHARDS, KEYSLOT and MYID work even with cluster_enabled:0, and show the leaders of groups " +
			"with slots as masters. A node is flagged fail by the node that replies, not by a majority. Slots " +
			"whose group has no quorum have no master. CLUSTER INFO replies cluster_enabled:0 instead of an " +
			"error. If resp.cluster_enabled is set, NODES and INFO describe the cluster; if not, rueidis and " +
			"valkey-go get Redis's error from all these subcommands.",
		Why: "Clients configured for Redis Cluster can discover the nodes, and all others see a single Redis. " +
			"Those two libraries would treat any server that reports slots as a Redis Cluster.",
	},
	{
		Commands: []string{"readonly", "readwrite"},
		What: "Both commands are accepted whether or not the server presents itself as a Redis Cluster. After " +
			"READONLY, replicas answer GET and other reads, and the replies may be as old as max_staleness.",
		Why: "Every client may read [in its own region](../use/reads.md#bounded-staleness).",
		Is:  func(c Case) bool { return c.Want.IsError() && c.Got.Str == "OK" },
	},
	{
		Commands: []string{"append", "setrange", "setbit", "getbit", "bitfield", "bitfield_ro", "restore"},
		What:     "A string has at most 16 MiB. Beyond that, clients get the errors that Redis gives at 512 MiB.",
		Why: "Every replica holds all strings in memory, and a command's arguments must fit into one log entry. " +
			"The other [limits](limits.md) are settings, with narrower defaults than Redis's.",
	},
	{
		Commands: []string{"lcs"},
		What: "If the product of the strings' lengths exceeds 2^24, the command fails with Redis's error for " +
			"insufficient memory.",
		Why: "The time and memory grow with that product, and the group waits meanwhile. The limit of Redis is " +
			"eight times as high.",
		Is: func(c Case) bool {
			return strings.HasPrefix(c.Got.Str, "ERR Insufficient memory, transient memory for LCS")
		},
	},
	{
		Commands: []string{"srandmember", "hrandfield", "zrandmember"},
		What:     "A reply of more than 1048576 random elements, or more than 64 MiB, is rejected.",
		Why:      "With a negative count, even a small set can have a reply of any length.",
	},
	{
		Commands: []string{"exec"},
		What: "In a transaction that writes, the replies to reads are limited to 16 MiB in total. Reads beyond that " +
			"are answered with an error. If that happens before the first write of a transaction without scripts, " +
			"nothing is applied.",
		Why: "Every replica keeps the replies until the client's node has them.",
	},
	{
		Commands: []string{"eval", "evalsha", "eval_ro", "evalsha_ro", "fcall", "fcall_ro"},
		What:     "A script that exceeds a [limit](#scripts), or is stopped by `SCRIPT KILL`, fails and changes nothing.",
		Why: "Its changes and its reply are one entry of the log, which every replica holds in memory. Redis lets " +
			"a script run forever, and cannot kill one that has written.",
	},
	{
		Commands: []string{"acl|getuser", "acl|list", "acl|load", "acl|save", "acl|setuser"},
		What: "The rules for commands are shown as they were given, not in their shortest form. `LOAD` is rejected " +
			"and `SAVE` does nothing. A single first argument, as in `+select|0`, cannot be allowed. After any " +
			"change some user must still be allowed `ACL SETUSER`.",
		Why: "The cluster stores the users. There is no file in which an operator could repair them.",
		Is:  func(c Case) bool { return c.Got.Kind == c.Want.Kind || c.Got.IsError() },
	},
	{
		Commands: []string{
			"keys", "scan", "randomkey", "flushall", "flushdb", "swapdb", "function|load", "function|restore",
			"function|delete", "function|flush", "function|list", "function|dump", "function|stats",
		},
		What: "For users without the rule `~*`: `KEYS` and `SCAN` omit the keys that the user may not read, and the " +
			"other commands are rejected.",
		Why: "A user should neither see nor delete the keys of others, nor change the functions that others call.",
		Is:  func(c Case) bool { return strings.HasPrefix(c.Got.Str, "NOPERM ") },
	},
	{
		Commands: []string{"fcall", "fcall_ro"},
		What:     "Each call starts with its library's variables reset to their values at load time.",
		Why:      "Calls of a function run concurrently, and on different nodes.",
	},
	{
		Commands: []string{"function|load", "function|restore", "function|delete", "function|flush"},
		What: "In a transaction, these commands run after all data commands, so an `FCALL` that follows one is " +
			"rejected. Libraries are limited to 1 MiB in total, and each to 100,000 Lua steps to register its " +
			"functions. Function names are case-insensitive.",
		Why: "Libraries are stored cluster-wide, separately from the keys. Redis accepts names that differ only in " +
			"case within a library, but calls only one of those functions.",
	},
	{
		Commands: []string{"function|kill", "script|kill"},
		What:     "Either command kills both scripts and functions, on all nodes.",
		Why:      "Several scripts and functions may run concurrently.",
	},
	{
		Commands: []string{"pfcount"}, // needs no Is function: the differential test runs PFCOUNT only on copies of keys
		What: "The estimated cardinality is not cached in the value. In Redis, `GET` shows it afterwards in bytes 9 " +
			"to 16, and `EXEC` fails for clients that watch the key.",
		Why: "A read changes nothing, and needs no entry in the log. An estimate already cached by Redis is still used.",
	},
	{
		Commands: []string{"eval", "eval_ro", "evalsha", "evalsha_ro", "fcall", "fcall_ro"},
		What:     "Read-only scripts and functions may call `PFCOUNT`.",
		Why:      "`PFCOUNT` only reads in phonond. In Redis it writes the cached estimate.",
		Is: func(c Case) bool {
			return strings.EqualFold(c.Args[0], "EVAL_RO") && strings.Contains(strings.ToUpper(c.Args[1]), "'PFCOUNT'")
		},
	},
	{
		Commands: []string{"pfadd"},
		What:     "If the value's registers are corrupt, no element is added.",
		Why:      "A command that fails changes nothing. Redis keeps the elements before the one that hit the corruption.",
	},
	{
		Commands: []string{"xread", "xreadgroup"},
		What: "A blocked client stays blocked when an entry is removed by the command or transaction that has added " +
			"it. XGROUP SETID can bring a waiting client older entries.",
		Why: "Blocked reads are re-evaluated after each change of the stream. Redis replies with an empty list, " +
			"and checks only after new entries.",
	},
	{
		Commands: []string{"exec"},
		What:     "A transaction also fails if only the consumer groups or the last id of a watched stream have changed.",
		Why: "A key has one version, which mirrors use to detect every change. Redis does not count XREADGROUP, " +
			"XACK, XCLAIM, XAUTOCLAIM, XGROUP and XSETID.",
	},
	{
		Commands: []string{"client|pause", "client|unpause"},
		What:     "Only the clients of this node are paused. So `WRITE` is refused if there are other nodes.",
		Why:      "A pause takes one node out of a load balancer. To stop writes on all nodes, use `ACL SETUSER`.",
	},
}

// takesNumKeys matches the commands whose second argument is the number of keys.
var takesNumKeys = regexp.MustCompile(`(?i)^(eval|fcall)`)

var wholeNumber = regexp.MustCompile(`^[0-9]+$`)

// nodeCommand matches a script that calls a command which needs the client's node or connection.
var nodeCommand = regexp.MustCompile(`(?i)call\(\s*'(info|command|pubsub|cluster|slowlog|memory|lastsave|lolwut|readonly|readwrite|asking)'`)

// withoutRadixTree returns an XINFO STREAM reply with its radix-tree-* fields zeroed.
func withoutRadixTree(v resp.Value) resp.Value {
	elems := v.Elems
	v.Elems = nil
	for i, e := range elems {
		if i > 0 && strings.HasPrefix(elems[i-1].Str, "radix-tree-") {
			e = resp.Int(0)
		}
		v.Elems = append(v.Elems, e)
	}
	return v
}

// has reports whether a command has an option.
func has(args []string, option string) bool {
	return slices.ContainsFunc(args, func(a string) bool { return strings.EqualFold(a, option) })
}

// normalizeZeros returns v with 0 instead of -0.
func normalizeZeros(v resp.Value) resp.Value {
	if v.Str == "-0" {
		v.Str = "0"
	}
	elems := v.Elems
	v.Elems = nil
	for _, e := range elems {
		v.Elems = append(v.Elems, normalizeZeros(e))
	}
	return v
}

// normalizeNumbers returns v with all numbers in one format.
func normalizeNumbers(v resp.Value) resp.Value {
	if f, err := strconv.ParseFloat(v.Str, 64); err == nil {
		v.Str = strconv.FormatFloat(f, 'g', -1, 64)
	}
	elems := v.Elems
	v.Elems = nil
	for _, e := range elems {
		v.Elems = append(v.Elems, normalizeNumbers(e))
	}
	return v
}

func equal(a, b resp.Value) bool {
	return a.Kind == b.Kind && a.Int == b.Int && a.Str == b.Str && slices.EqualFunc(a.Elems, b.Elems, equal)
}
