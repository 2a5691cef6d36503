package expensive

import (
	"crypto/sha256"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"phonond/fsm/rdb"
	"phonond/redisproto/resp"
)

// scale is the size of the fixtures.
type scale struct {
	size  int // the elements of each collection
	width int // the bytes of a long string
}

// Inputs are compared on small fixtures, which is much faster.
var (
	fullScale  = scale{size: 20_000, width: 2_000_000}
	smallScale = scale{size: 500, width: 50_000}
)

// variables maps the variables in inputs to their values, which change when a fixture is rebuilt. The variable
// [freshName] is not among them.
type variables map[string]string

// freshName stands for a name that differs in each repetition of an input.
const freshName = "@new"

// counter stands for 1 in the first repetition of an input, for 2 in the second, and so on. It may have a suffix.
const counter = "@i"

// resolve returns the arguments for the given repetition of an input.
func (v variables) resolve(args []string, repetition int) []string {
	args = slices.Clone(args)
	for i, arg := range args {
		if value, ok := v[arg]; ok {
			args[i] = value
		} else if arg == freshName {
			args[i] = fmt.Sprint("new:", repetition)
		} else if rest, ok := strings.CutPrefix(arg, counter); ok {
			args[i] = fmt.Sprint(repetition+1, rest)
		}
	}
	return args
}

// store is a node or a state machine that holds the fixtures.
type store struct {
	scale
	vars variables
	// pipe runs commands, and returns their replies.
	pipe func(commands [][]string) ([]resp.Value, error)
	// openSession returns the command that opens the session name@region.
	openSession func(name string) []string

	builds int   // the number of fixtures built so far
	err    error // the first failure; later commands are not sent
}

// region is the only region of the cluster.
const region = "main"

// each runs command(1) to command(n), and returns the last reply.
func (s *store) each(n int, command func(i string) []string) resp.Value {
	if s.err != nil || n == 0 {
		return resp.Value{}
	}
	commands := make([][]string, n)
	for i := range commands {
		commands[i] = command(strconv.Itoa(i + 1))
	}
	replies, err := s.pipe(commands)
	if i := slices.IndexFunc(replies, resp.Value.IsError); i >= 0 {
		err = fmt.Errorf("%.80q: %s", strings.Join(commands[i], " "), replies[i].Str)
	}
	if s.err = err; err != nil {
		return resp.Value{}
	}
	return replies[n-1]
}

func (s *store) do(args ...string) resp.Value {
	return s.each(1, func(string) []string { return args })
}

// fill runs a command with the arguments item(1) to item(size).
func (s *store) fill(item func(i string) []string, command ...string) {
	const perCall = 20_000 // AGG.ADD has a limit
	for from := 0; from < s.size; from += perCall {
		args := slices.Clone(command)
		for i := from; i < min(from+perCall, s.size); i++ {
			args = append(args, item(strconv.Itoa(i+1))...)
		}
		s.do(args...)
	}
}

// remember sets a variable to an element of a reply.
func (s *store) remember(variable string, reply resp.Value, i int) {
	if s.err == nil && i >= len(reply.Elems) {
		s.err = fmt.Errorf("%s is not element %d of %+v", variable, i, reply)
	}
	if s.err == nil {
		s.vars[variable] = strconv.FormatInt(reply.Elems[i].Int, 10)
	}
}

// deleteKeys deletes the keys that match a pattern.
func (s *store) deleteKeys(pattern string) {
	del := []string{"DEL"}
	for _, key := range s.do("KEYS", pattern).Elems {
		del = append(del, key.Str)
	}
	if len(del) > 1 {
		s.do(del...)
	}
}

// holders returns the number of holders of a lock, which leaves room below their limit.
func (s *store) holders() int { return min(s.size/10, 5000) }

// wide returns a large value.
func (s *store) wide() string { return strings.Repeat("x", s.width) }

// wideElement returns a large element. It costs less than the many small elements of the other fixtures, so that only
// commands on single elements prefer it.
func (s *store) wideElement() string { return strings.Repeat("x", 25*s.size) }

func one(i string) []string  { return []string{i} }
func pair(i string) []string { return []string{i, i} }

// values builds the fixtures that are plain keys. Each is kept under a second name too, from which COPY restores it.
var values = map[string]func(s *store, key string){
	"string":       func(s *store, key string) { s.do("SET", key, s.wide()) },
	"wide-string1": func(s *store, key string) { s.do("SET", key, s.wide()[:2*s.size]) }, // what SORT finds for "list"
	"text":         func(s *store, key string) { s.do("SET", key, strings.Repeat("abcde", s.size/50+20)) },
	"hll":          func(s *store, key string) { s.fill(one, "PFADD", key) },
	"hash":         func(s *store, key string) { s.fill(pair, "HSET", key) },
	"list":         func(s *store, key string) { s.fill(func(string) []string { return one("1") }, "RPUSH", key) },
	"set":          func(s *store, key string) { s.fill(one, "SADD", key) },
	"zset":         func(s *store, key string) { s.fill(pair, "ZADD", key) },
	"wide-hash":    func(s *store, key string) { s.do("HSET", key, "1", s.wideElement()) },
	"wide-list":    func(s *store, key string) { s.do("RPUSH", key, s.wideElement()) },
	"wide-set":     func(s *store, key string) { s.do("SADD", key, s.wideElement()) },
	"wide-zset":    func(s *store, key string) { s.do("ZADD", key, "1", s.wideElement()) },
	"geo": func(s *store, key string) {
		s.fill(func(i string) []string { return []string{"10." + i, "10." + i, i} }, "GEOADD", key)
	},
	"stream": func(s *store, key string) { // half of its entries are pending
		s.each(s.size, func(i string) []string { return []string{"XADD", key, i + "-1", "field", i} })
		s.do("XGROUP", "CREATE", key, "group", "0")
		s.do("XREADGROUP", "GROUP", "group", "consumer", "COUNT", strconv.Itoa(s.size/2), "STREAMS", key, ">")
	},
}

// restoreCommand returns the command that restores a fixture among [values].
func restoreCommand(key string) []string { return []string{"COPY", "original:" + key, key, "REPLACE"} }

const hour = "3600000"

// structures builds the fixtures that COPY cannot restore. Their keys contain their names.
var structures = map[string]func(s *store, key string){
	"lock": func(s *store, key string) {
		grant := s.each(s.holders(), func(i string) []string { return []string{"LOCK.ACQUIRE", key, i, hour, "SHARED"} })
		s.remember("@lock-token", grant, 0)
	},
	"semaphore": func(s *store, key string) {
		acquire := func(i string) []string { return []string{"SEM.ACQUIRE", key, i, hour, "LIMIT", "1000000"} }
		s.remember("@semaphore-token", s.each(s.holders(), acquire), 0)
	},
	"@session": func(s *store, key string) {
		s.vars[key] = s.newSession()
		s.each(s.holders(), func(i string) []string {
			return []string{"LOCK.ACQUIRE", key + i, "1", hour, "SESSION", s.vars[key]}
		})
	},
	"resource": func(s *store, key string) {
		session := s.newSession()
		s.vars["@process"] = session // a process that has merged cannot acquire again
		s.each(s.holders(), func(i string) []string { return []string{"REF.ACQUIRE", key, session + i, "SESSION", session} })
		s.remember("@generation", s.do("REF.ACQUIRE", key, session, "SESSION", session), 1)
		s.do("SET", key, s.wide())
	},
	"claimed": func(s *store, key string) { // a resource with a completion
		s.do("REF.ACQUIRE", key, "1", "SESSION", s.newSession())
		s.do("SET", key, s.wide())
		s.remember("@claim-token", s.do("REF.RELEASE", key, "1"), 4)
	},
	"backlog": func(s *store, key string) { // a resource with many completions, of which one is claimed
		session := s.newSession()
		for i := range min(s.size/20, 1400) {
			s.do("REF.ACQUIRE", key, strconv.Itoa(i), "SESSION", session)
			s.do("REF.RELEASE", key, strconv.Itoa(i))
		}
	},
	"aggregator": func(s *store, key string) { // with a claimed and an open generation
		row := func(i string) []string { return []string{i, "1"} }
		s.do("AGG.DECLARE", key, "n", "sum")
		s.fill(row, "AGG.ADD", key, "FIELDS", "1", "n")
		s.do("REF.RETRY", key, strconv.FormatInt(s.do("REF.INFO", key).Field("generation").Int, 10))
		claim := s.do("AGG.CLAIM", key, "1", "SESSION", s.newSession(), "EVERY", hour, "FIELDS", "1", "n")
		s.remember("@aggregator-token", claim, 3)
		s.fill(row, "AGG.ADD", key, "FIELDS", "1", "n")
	},
}

func (s *store) newSession() (id string) {
	name := fmt.Sprint("s", s.builds)
	s.do(s.openSession(name)...)
	return name + "@" + region
}

// build creates all fixtures in an empty store.
func (s *store) build() error {
	s.buildValues()
	s.rebuild(slices.Sorted(maps.Keys(structures)))
	s.each(s.holders(), func(i string) []string { return s.openSession("idle" + i) })
	return s.err
}

// buildValues creates the fixtures that Redis can hold too.
func (s *store) buildValues() {
	s.vars = variables{"@empty": "", "@digest": sha256Hex(s.wide()), "@dump": compressedDump()}
	for _, key := range slices.Sorted(maps.Keys(values)) {
		values[key](s, key)
		s.do("COPY", key, "original:"+key)
	}
	s.fill(func(i string) []string { return []string{"key:" + i, i} }, "MSET")
}

// openSession is [store.openSession] for a node.
func openSession(name string) []string { return []string{"SESSION.OPEN", hour, "ID", name} }

// undo restores what an input has done to the fixtures.
func (s *store) undo(in input) {
	if !in.writes {
		return
	}
	if slices.Contains(in.args, freshName) || in.command.name == "eval" {
		s.deleteKeys("*new:*")
	}
	s.rebuild(in.args)
}

// rebuild restores the fixtures that the arguments of an input name.
func (s *store) rebuild(args []string) {
	for _, arg := range slices.Compact(slices.Sorted(slices.Values(args))) {
		if values[arg] != nil {
			s.do(restoreCommand(arg)...)
		} else if build := structures[arg]; build != nil {
			s.builds++
			s.deleteKeys("*" + arg + "*")
			build(s, arg)
		}
	}
}

func sha256Hex(s string) string { return fmt.Sprintf("%x", sha256.Sum256([]byte(s))) }

// compressedDump returns a payload of Redis's DUMP, whose 15 KB hold a string of 1.3 MB.
func compressedDump() string {
	const (
		stringType, compressed, version = 0, 0xc3, 10
		copies, copyBytes               = 5000, 264
	)
	// In LZF: one literal byte, and then the longest possible copies of the previous byte.
	lzf := "\x00x" + strings.Repeat("\xe0\xff\x00", copies)
	w := rdb.Writer{B: []byte{stringType, compressed}}
	w.Length(uint64(len(lzf)))
	w.Length(1 + copies*copyBytes)
	w.B = append(w.B, lzf...)
	return string(w.Seal(version))
}
