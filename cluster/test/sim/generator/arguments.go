package generator

import (
	"crypto/sha256"
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"time"

	"phonond/fsm"
	"phonond/redisproto/command"
)

// values lists the arguments for the placeholders in the commands' syntax. A placeholder can be qualified by a command
// or a command group. There are few values, so that commands collide.
var values = map[string]string{
	"value comparison-value pivot member member1 member2 field element": "a b c 1 2",
	"increment decrement score weight bitmap/value":                     "1 1 0 2 -3",
	"count limit rank num-matches len min-match-len frequency":          "1 1 2 3 5",
	"start offset index":                   "0 0 1 2",
	"end stop":                             "-1 -1 1 3",
	"min":                                  "-inf 0 (1 - [a",
	"max":                                  "+inf 2 (3 + (c",
	"seconds":                              "1 2 5",
	"milliseconds ms ttl min-idle-time":    "5 20 100 300 1000 3000",
	"session/milliseconds":                 "1000 2000 8000",
	"timeout":                              "0.01 0.1 0.3 1 3 5",
	"bit":                                  "0 1",
	"cursor":                               "0",
	"db destination-db index1 index2":      "1 2",
	"pattern":                              "* *1 nosort {mix:a}string*",
	"type":                                 "string list",
	"encoding":                             "u8 i5",
	"longitude latitude":                   "10 10.5 11",
	"radius width height":                  "1 100 1000",
	"unit":                                 "km mi",
	"text name group consumer":             "x x y",
	"reference/state":                      "open queued ready executing backoff dead",
	"reference/prefix":                     `"" {mix:a}`,
	"reference/error":                      "rejected",
	"aggregator/field":                     "n n n m",
	"operator":                             "sum sum sum min max last",
	"aggregator/source writer row":         "a b",
	"aggregator/previous":                  `"" "" 1 2`,
	"aggregator/position":                  "1 2 3",
	"aggregator/positions":                 "a=1",
	"aggregator/guard":                     "0 1 9223372036854775807",
	"aggregator/fold":                      `u u * ""`,
	"aggregator/path":                      `"" 0 1 01`,
	"aggregator/target":                    "table:a table:a table:b store unguarded",
	"aggregator/head":                      `"" 1:0000000a 1:0000000a,2:0000000b`,
	"aggregator/tail":                      "0000000a 0000000b",
	"aggregator/binding":                   "1:",
	"reference/guard":                      "0 1 9223372036854775807",
	"reference/marks":                      `""`,
	"aggregator/error":                     "rejected",
	"number":                               "1 -3 0.5 9223372036854775807 \x00d1.25 \x00D2026-12-31",
	"payload":                              "a b",
	"digest":                               fmt.Sprintf(`"" "" * %x %x`, sha256.Sum256([]byte("a")), sha256.Sum256([]byte("b"))),
	"threshold entries-read entries-added": "0 2 5",
	"stream/start":                         "- 0",
	"stream/end":                           "+",
	"xread/id":                             "$ $ 0",
	"xreadgroup/id":                        "> > > 0",
	"xadd/id":                              "* * 5-*",
}

var choices = func() map[string][]string {
	byName := map[string][]string{}
	for names, list := range values {
		for name := range strings.FieldsSeq(names) {
			byName[name] = strings.Fields(list)
		}
	}
	return byName
}()

var (
	// unambiguous adds what the notation of redis.io leaves to the reader. GETREG goes, for its 16,384 replies.
	unambiguous = strings.NewReplacer(
		"M|KM|FT|MI", "unit",
		"GETREG|", "",
		"SUM|MIN|MAX", "(SUM|MIN|MAX)",
		"MAXLEN|MINID", "(MAXLEN|MINID)",
		"WRAP|SAT|FAIL", "(WRAP|SAT|FAIL)",
		"key [key ...] id [id ...]", "(key id|key key id id)",
		"numfields field [field ...]", "(1 field|1 field|2 field field)",
		"[row value [value ...] ...]", "[row number] [row number]",
	)
	innermost = regexp.MustCompile(`[\[(][^\[\]()]*[\])]`)
	isKey     = regexp.MustCompile(`^(.*key\d?|source|destination|src|dst|resource|aggregator)$`)
)

// expand returns a random call that fits the syntax of a command.
func (c *Client) expand(spec *command.Spec) []string {
	syntax := unambiguous.Replace(spec.Syntax)
	for strings.ContainsAny(syntax, "[(") {
		syntax = innermost.ReplaceAllStringFunc(syntax, func(part string) string {
			if part[0] == '[' && c.rng.Float64() > c.share(strings.Fields(part)[0]) {
				return ""
			}
			return pick(c.rng, strings.Split(strings.ReplaceAll(part[1:len(part)-1], "...", ""), "|"))
		})
	}
	args := strings.Split(spec.Name, "|")
	words := strings.FieldsSeq(syntax)
	for word := range words {
		word = pick(c.rng, strings.Split(word, "|"))
		if word == "numkeys" {
			word = strconv.Itoa(strings.Count(syntax, " key"))
		} else if word != strings.ToUpper(word) {
			script := word == "script" // a node rejects an invalid one itself, which the witness does not model
			word = c.argument(spec, word)
			if word < "a" && c.sometimes("bad numbers", 0.02) && !script {
				word = "bad"
			}
		}
		args = append(args, word)
	}
	return args
}

// argument returns a value for a placeholder. It panics if it has none.
func (c *Client) argument(spec *command.Spec, word string) string {
	c.serial++
	if (word == "value" || word == "element") && spec.Group != "bitmap" && c.sometimes("unique values", 1) {
		if spec.Group != "string" && c.sometimes("large values", 0.05) {
			return fmt.Sprintf("%*d", c.rng.IntN(1<<c.rng.IntN(17)), c.serial)
		}
		return strconv.Itoa(c.serial)
	}
	if word == "field" && strings.HasPrefix(c.lastKey, "phonon_") && c.rng.IntN(4) > 0 {
		return c.resourceField()
	}
	for _, name := range []string{spec.Name + "/" + word, spec.Group + "/" + word, word} {
		if list := choices[name]; list != nil {
			return strings.Trim(pick(c.rng, list), `"`)
		}
	}
	switch soon := time.Now().Add(time.Duration(c.rng.Int64N(int64(time.Millisecond) << c.rng.IntN(13)))); {
	case isKey.MatchString(word):
		return c.key(spec)
	case word == "owner", word == "process":
		return c.owner()
	case word == "unix-time-seconds":
		return fmt.Sprint(soon.Unix() + 1)
	case word == "unix-time-milliseconds":
		return fmt.Sprint(soon.UnixMilli())
	case word == "script":
		return pick(c.rng, texts)
	case word == "sha1":
		return shaOf(pick(c.rng, texts))
	case word == "serialized-value":
		return c.recall("dump")
	case word == "token", word == "generation", strings.HasSuffix(word, "id") && spec.Group == "stream":
		return c.recall(c.lastKey)
	case word == "id":
		return c.recall("session.open")
	}
	panic(fmt.Sprintf("generator: no values for %q of %s", word, spec.Name))
}

// key returns a key, usually one that is meant for the command's type.
func (c *Client) key(spec *command.Spec) string {
	kind, tag := kindOf(spec), c.tag
	if spec.Group == "generic" || c.sometimes("wrong types", 0.1) {
		kind = kindOf(c.command(typed))
	}
	if spec.Group == "aggregator" != c.sometimes("aggregators among resources", 0.3) && kind == "ref" {
		kind = "agg"
	}
	if spec.Group == "hyperloglog" { // such a string has 12 KB, which would slow down LCS
		kind = "hll"
	}
	if spec.Scatter == command.SplitKeys && c.sometimes("split", 1) || spec.Name != "xread" && c.sometimes("both tags", 0.05) {
		tag = pick(c.rng, Tags)
	}
	c.lastKey = fmt.Sprintf("{%s}%s%d", tag, kind, c.rng.IntN(c.keys))
	if kindOf(spec) != "ref" && spec.Group != "hyperloglog" && c.sometimes("keys of resources", 0.3) {
		format := pick(c.rng, resourceKeys)
		resource := fmt.Sprintf("{%s}%s%d", tag, pick(c.rng, []string{"ref", "ref", "agg"}), c.rng.IntN(c.keys))
		c.lastKey = fmt.Sprintf(format, resource)
	}
	return c.lastKey
}

// resourceKeys are the keys in which the REF and AGG commands keep a resource. Ordinary commands can write them too.
var resourceKeys = []string{
	"phonon_%s.completions", "phonon_%s.completions", "phonon_%s.nodelist", "phonon_%s.nodelist",
	"phonon_%s.refcount", "phonon_%s.times_modified", "%s", "%s.lock", "%s.aggregator.head",
	"%s.aggregator.sources", "%s.aggregator.destination", "%s.aggregator.fingerprints", "%s.aggregator.ledger",
}

// resourceField returns a field that has a meaning in the hashes among [resourceKeys].
func (c *Client) resourceField() string {
	name, _ := fsm.ResourceOf(c.lastKey)
	generation := c.recall(name)
	return pick(c.rng, []string{
		"queue", "dead", "type", "deferred", "(max-age)", c.owner(),
		generation + ".times_modified", generation + ".payload", generation + ".job", generation + ".dead",
	})
}

// owner returns the name of a lock's owner or a process. The names change, because a process can merge only once.
func (c *Client) owner() string {
	return fmt.Sprint("o", time.Now().Unix()/4%100+c.rng.Int64N(c.owners))
}

// kindOf returns the type of key that a command is for. Commands for any type, or for none, go with the strings.
func kindOf(spec *command.Spec) string {
	if spec.Group == "aggregator" { // REF.FAIL, REF.RETRY and REF.DROP are for aggregators too
		return "ref"
	}
	if prefix, _, ok := strings.Cut(spec.Name, "."); ok {
		return prefix
	}
	switch spec.Group {
	case "geo":
		return "sorted-set"
	case "list", "set", "hash", "sorted-set", "stream":
		return spec.Group
	}
	return "string"
}
