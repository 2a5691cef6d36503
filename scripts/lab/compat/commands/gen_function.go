package commands

import (
	"strconv"
	"strings"
)

// functionTemplates are commands that call or manage the functions loaded by functionSession.
var functionTemplates = templates(`
FUNCTION LIST < LIBRARYNAME one|t*|ONE|x| , WITHCODE , x >
FUNCTION DELETE one|two|x
FUNCTION FLUSH ( ASYNC|SYNC|x )
FUNCTION STATS|KILL|x ( x )
FUNCTION RESTORE field ( FLUSH|APPEND|REPLACE|x ) ( x )
FUNCTION LOAD ( REPLACE|x ) field|
FCALL|FCALL_RO a|b|A|x 0|2|x|-1 value value
`)

// functionSession loads small libraries whose function bodies are random scripts, and calls them.
func functionSession(d *generator) (steps []step) {
	for len(steps) < length/4 {
		if d.chance(4) {
			steps = append(steps, pick(d, functionTemplates))
			continue
		}
		w := &scriptGenerator{generator: d}
		body := strings.NewReplacer("KEYS", "keys", "ARGV", "args").Replace(w.script())
		if strings.Contains(body, "coroutine") {
			continue // phonond has no coroutines; scriptSession covers that known difference
		}
		name := d.one("a", "b")
		code := "#!lua name=" + d.one("one", "two") + "\nredis.register_function{function_name='" + name + "'" +
			d.one("", "", ", flags={}", ", flags={'no-writes'}", ", flags={'allow-oom', 'allow-stale'}",
				", flags={'x'}", ", description='x'") +
			", callback=function(keys, args) " + body + "\nend}"
		load := step{args: []string{"FUNCTION", "LOAD", "REPLACE", code}}
		if d.chance(4) {
			load.args = []string{"FUNCTION", "LOAD", code}
		}
		args := append([]string{d.one("FCALL", "FCALL", "FCALL", "FCALL_RO"), name, strconv.Itoa(len(w.keys))}, w.keys...)
		call := step{args: append(args, w.argv()...)}
		if w.unordered {
			call.rule = &rule{deep: true}
		}
		steps = append(steps, load, call)
	}
	return steps
}
