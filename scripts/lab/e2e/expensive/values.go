package expensive

import (
	"slices"
	"strings"
)

// placeholders lists the values to try for the placeholders in the commands' syntax, the most promising first. A
// placeholder can be qualified by a command or a command group before a slash, or by the preceding keyword before a
// colon. One that is not listed gets the values of "other".
//
// A value that starts with @ is a variable: see [variables]. One that starts with ! is oversized: it may make a single
// command too large for a node.
var placeholders = byName(map[string]string{
	"other": "1 x 1000000 !9223372036854775807",

	// Keys, databases and times.
	"key source src sourcekey":               "string hash list set zset stream @new",
	"destination destkey dst newkey":         "@new",
	"STORE:key STOREDIST:key":                "@new",
	"string/key bitmap/key":                  "@new string",
	"key1 key2":                              "text !string",
	"hyperloglog/key hyperloglog/sourcekey":  "hll @new",
	"hash/key":                               "hash wide-hash @new",
	"list/key list/source":                   "list wide-list @new",
	"set/key set/source":                     "set wide-set @new",
	"sorted-set/key sorted-set/src":          "zset wide-zset set @new",
	"geo/key geo/source":                     "geo",
	"stream/key":                             "stream @new",
	"sort/key sort_ro/key":                   "list set zset",
	"lock/key":                               "lock semaphore @new",
	"resource":                               "resource claimed @new",
	"aggregator":                             "aggregator @new",
	"db destination-db index1":               "2",
	"index2":                                 "3",
	"pattern prefix*":                        "*",
	"GET:pattern":                            "# !wide-string*",
	"BY:pattern":                             "nosort wide-string*",
	"type":                                   "string",
	"serialized-value":                       "@dump",
	"cursor timeout numreplicas restore/ttl": "0",
	"list/timeout sorted-set/timeout":        "0.001",
	"WAIT:milliseconds BLOCK:milliseconds":   "1",
	"milliseconds seconds":                   "3600000",
	"unix-time-seconds":                      "4000000000",
	"unix-time-milliseconds":                 "4000000000000",

	// Counts, ranges and ids.
	"count num-matches limit": "1000000 10000 1 0 -20000 !-1000000 !9223372036854775807 !-4611686018427387903",

	"start index LIMIT:offset min-idle-time len": "0",
	"end stop":            "-1",
	"offset":              "134217000 16777000 0 !4294967295",
	"min":                 "-inf - 0",
	"max":                 "+inf + -1",
	"encoding":            "i64",
	"longitude latitude":  "10",
	"radius width height": "20000",
	"unit":                "km",
	"stream/start":        "-",
	"stream/end":          "+",
	"stream/id":           "0 1-1 > *",
	"last-id":             "9999999-0",
	"threshold":           "0",
	"group":               "group @new",
	"consumer":            "consumer @new",

	// Locks, sessions, references and aggregators.
	"owner":                               "@new",
	"id":                                  "@session",
	"lock/token":                          "@lock-token @semaphore-token",
	"name":                                "@session 1",
	"process":                             "@process @new",
	"reference/token":                     "@claim-token",
	"generation":                          "@generation",
	"digest":                              "@digest",
	"state":                               "open",
	"aggregator/token":                    "@aggregator-token",
	"aggregator/fold":                     "u",
	"aggregator/path":                     "0",
	"aggregator/field":                    "n",
	"aggregator/source aggregator/writer": "@new",
	"aggregator/target":                   "store",
	"aggregator/head":                     "@empty",
	"aggregator/tail":                     "00000000",
	"aggregator/positions":                "@empty",
	"aggregator/binding":                  "1:",
	"previous":                            "@empty",
	"operator":                            "sum",
	"marks":                               "@empty",
	"guard":                               "0",

	// The node's own commands.
	"script":                              "@script",
	"sha1":                                "@sha1",
	"function library":                    "f",
	"code":                                "@code",
	"scripting/payload":                   "@functions",
	"channel shardchannel":                "@new",
	"protover":                            "3",
	"username":                            "default",
	"command":                             "get",
	"section":                             "everything",
	"bits":                                "4096",
	"command|docs/name command|info/name": "client",
	"client|unblock/id client|list/id client|tracking/id": "1",
})

func byName(lists map[string]string) map[string][]string {
	values := map[string][]string{}
	for names, list := range lists {
		for name := range strings.FieldsSeq(names) {
			values[name] = strings.Fields(list)
		}
	}
	return values
}

// valuesOf returns the values for a placeholder that follows the word before, and the name under which they are listed.
func (c *clientCommand) valuesOf(before, placeholder string, oversized bool) (name string, values []string) {
	names := []string{before + ":" + placeholder, c.name + "/" + placeholder, c.group + "/" + placeholder, placeholder}
	name, listed := placeholder, c.placeholders["other"]
	if i := slices.IndexFunc(names, func(name string) bool { return c.placeholders[name] != nil }); i >= 0 {
		name, listed = names[i], c.placeholders[names[i]]
	}
	for _, value := range listed {
		if value, isOversized := strings.CutPrefix(value, "!"); oversized || !isOversized {
			values = append(values, value)
		}
	}
	return name, values
}

// greedyScripts are further inputs of EVAL, whose syntax cannot tell what makes a script expensive. The scripts that
// call commands are generated: see [inScript].
var greedyScripts = []string{
	`local t = {} for i = 1, 1e9 do t[i] = {} end`,
	`local t = {} for i = 1, 1e9 do t[i] = string.rep('x', 1e6) .. i end`,
	`local s = 'x' while true do s = s .. s end`,
	`local s, t = string.rep('x', 1e6), {} for i = 1, 1e4 do t[i] = s end return t`,
	`local s = string.rep('x', 1e6) for i = 1, 2000 do redis.call('PUBLISH', 'channel', s) end`,
	`local s = string.rep('x', 1e6) for i = 1, 2000 do redis.call('SET', 'new:' .. i, s) end`,
}
