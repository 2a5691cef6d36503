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

// script is a compiled script, or its compilation error.
type script struct {
	sha      string
	size     int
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
	if s := e.scripts.get(sha); s != nil {
		return s
	}
	s := e.compile(sha, text)
	if !s.errReply.IsError() {
		e.scripts.put(s)
	}
	return s
}

func (e *Engine) compile(sha, text string) *script {
	s := &script{sha: sha, size: len(text)}
	var body string
	s.flags, body, s.errReply = shebang(text)
	if s.errReply.IsError() {
		return s
	}
	if len(text) > e.limits.Source {
		s.errReply = resp.Err("ERR Error compiling script (new function): the script is too long")
		return s
	}
	program, err := vm.Compile(sourceName, body)
	if err != nil {
		s.errReply = resp.Err(oneLine("ERR Error compiling script (new function): " + err.Error()))
	}
	s.program = program
	if !s.flags.Shebang {
		s.form = vm.NormalForm(body)
	}
	return s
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
	limit int // maximum total bytes of the cached scripts' texts
	size  int
	bySHA map[string]*list.Element // elements of order, whose values are *script
	order list.List                // cached scripts, most recently used first
}

func (c *cache) get(sha string) *script {
	c.mu.Lock()
	defer c.mu.Unlock()
	if el := c.bySHA[sha]; el != nil {
		c.order.MoveToFront(el)
		return el.Value.(*script)
	}
	return nil
}

func (c *cache) put(s *script) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.bySHA[s.sha] != nil {
		return
	}
	if c.bySHA == nil {
		c.bySHA = map[string]*list.Element{}
	}
	c.bySHA[s.sha] = c.order.PushFront(s)
	c.size += s.size + scriptOverhead
	for c.size > c.limit && c.order.Len() > 1 {
		last := c.order.Remove(c.order.Back()).(*script)
		delete(c.bySHA, last.sha)
		c.size -= last.size + scriptOverhead
	}
}

// scriptOverhead is the memory of a compiled script in addition to the part that is proportional to
// its text.
const scriptOverhead = 512
