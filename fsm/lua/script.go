package lua

import (
	"container/list"
	"strings"
	"sync"

	"phonond/fsm/lua/internal/vm"
	"phonond/redisproto/resp"
	"phonond/redisproto/splitargs"
)

// Flags are the flags in the first line of a script, "#!lua flags=...".
type Flags struct {
	Shebang           bool // the script starts with a "#!" line
	NoWrites          bool
	AllowOOM          bool
	AllowStale        bool
	NoCluster         bool
	AllowCrossSlotKey bool
}

// script is a compiled script or library, or its compilation error.
type script struct {
	key      string // in the cache
	size     int    // memory, in bytes
	flags    Flags
	program  *vm.Proto
	form     string // normal form of the script: see [vm.NormalForm]
	errReply resp.Value
}

// Redis's chunk names for scripts and libraries, as shown in errors.
const (
	sourceName  = "@user_script"
	libraryName = "@user_function"
)

// Compile compiles a script and caches it under its SHA1. It returns an error reply if the script is invalid.
func (e *Engine) Compile(sha, text string) (errReply resp.Value) { return e.script(sha, text).errReply }

// Flags parses a script's shebang line. It returns an error reply if Redis would reject the line.
func (e *Engine) Flags(text string) (flags Flags, errReply resp.Value) {
	flags, _, errReply = shebang(text)
	return flags, errReply
}

func (e *Engine) script(sha, text string) *script {
	return e.cached(sha, len(text), func(s *script) { e.compile(s, text) })
}

// longText is the length in bytes from which texts are compiled one at a time. A compiled text can take over a hundred
// times its length.
const longText = 16 << 10

// cached returns the script with the given key. If the cache lacks it, compile fills in a new one.
func (e *Engine) cached(key string, length int, compile func(*script)) *script {
	s := e.scripts.get(key)
	if s == nil && length >= longText {
		e.compiling.Lock()
		defer e.compiling.Unlock()
		s = e.scripts.get(key)
	}
	if s != nil {
		return s
	}
	s = &script{key: key}
	if compile(s); !s.errReply.IsError() {
		e.scripts.put(s)
	}
	return s
}

// tooLong reports whether a text with this compiled size exceeds a limit. It must fit into the cache.
func (e *Engine) tooLong(text string, size int) bool {
	return len(text) > e.limits.Source || size > e.scripts.limit()
}

func (e *Engine) compile(s *script, text string) {
	var body string
	s.flags, body, s.errReply = shebang(text)
	if s.errReply.IsError() {
		return
	}
	if s.size = vm.CompiledSize(body); e.tooLong(text, s.size) {
		s.errReply = resp.Err("ERR Error compiling script (new function): the script is too long")
		return
	}
	program, err := vm.Compile(sourceName, body)
	if err != nil {
		s.errReply = resp.Err(oneLine("ERR Error compiling script (new function): " + err.Error()))
	}
	s.program = program
	if !s.flags.Shebang {
		s.form = vm.NormalForm(body)
	}
	s.size += len(s.form) + len(text) - len(body)
}

// NormalForm returns the script's [vm.NormalForm], or "" if it has none or starts with a shebang line.
func (e *Engine) NormalForm(sha, text string) string { return e.script(sha, text).form }

// shebang reads the flags in the first line. body is the text without that line, but with its line
// break, so that line numbers stay correct.
func shebang(text string) (flags Flags, body string, errReply resp.Value) {
	if !strings.HasPrefix(text, "#!") {
		return flags, text, errReply
	}

	flags.Shebang = true
	end := strings.IndexByte(text, '\n')
	if end < 0 {
		return flags, "", resp.Err("ERR Invalid script shebang")
	}
	parts, ok := splitargs.Split([]byte(text[:end]))
	if !ok {
		return flags, "", resp.Err("ERR Invalid engine in script shebang")
	}
	if string(parts[0]) != "#!lua" {
		return flags, "", resp.Err(oneLine("ERR Unexpected engine in script shebang: " + string(parts[0])))
	}

	for _, part := range parts[1:] {
		names, ok := strings.CutPrefix(string(part), "flags=")
		if !ok {
			return flags, "", resp.Err(oneLine("ERR Unknown lua shebang option: " + string(part)))
		}
		if names == "" {
			continue
		}
		for name := range strings.SplitSeq(names, ",") {
			switch name {
			case "no-writes":
				flags.NoWrites = true
			case "allow-oom":
				flags.AllowOOM = true
			case "allow-stale":
				flags.AllowStale = true
			case "no-cluster":
				flags.NoCluster = true
			case "allow-cross-slot-keys":
				flags.AllowCrossSlotKey = true
			default:
				return flags, "", resp.Err(oneLine("ERR Unexpected flag in script shebang: " + name))
			}
		}
	}
	return flags, text[end:], errReply
}

// cache is an LRU cache of compiled scripts.
type cache struct {
	mu    sync.Mutex
	limit func() int // of size
	size  int
	byKey map[string]*list.Element // elements of order, whose values are *script
	order list.List                // cached scripts, most recently used first
}

func (c *cache) get(key string) *script {
	c.mu.Lock()
	defer c.mu.Unlock()
	if el := c.byKey[key]; el != nil {
		c.order.MoveToFront(el)
		return el.Value.(*script)
	}
	return nil
}

func (c *cache) put(s *script) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.byKey[s.key] != nil {
		return
	}
	if c.byKey == nil {
		c.byKey = map[string]*list.Element{}
	}
	c.byKey[s.key] = c.order.PushFront(s)
	c.size += s.size
	for c.size > c.limit() && c.order.Len() > 1 {
		last := c.order.Remove(c.order.Back()).(*script)
		delete(c.byKey, last.key)
		c.size -= last.size
	}
}
