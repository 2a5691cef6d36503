package cmddef

import (
	"strings"

	"phonond/fsm/internal/cmdarg"
	"phonond/redisproto/command"
	"phonond/redisproto/glob"
	"phonond/redisproto/resp"
)

// The options of a row. Their meaning is documented at the fields that they set, in [command.Spec] and [Def].

func (r *Row[V, T]) Flags(f command.Flags) *Row[V, T] {
	r.Def.Flags |= f
	return r
}

func (r *Row[V, T]) LastKey(last, step int) *Row[V, T] {
	r.Def.LastKey = last
	r.Def.KeyStep = step
	return r
}

func (r *Row[V, T]) NumKeys(at int) *Row[V, T] {
	r.Def.NumKeys = at
	return r
}

// Keyword declares that the command's keys follow the keyword word. The search for it starts at args[from]. keys
// returns them.
func (r *Row[V, T]) Keyword(word string, from int, keys func(args [][]byte) [][]byte) *Row[V, T] {
	r.Def.Keyword = word
	r.Def.KeywordFrom = from
	r.Def.KeywordKeys = keys
	return r
}

func (r *Row[V, T]) MoreKeys(f func(args [][]byte) [][]byte) *Row[V, T] {
	r.Def.MoreKeys = f
	return r
}

// KeyOptions declares the options whose argument is a key, such as STORE. If one is repeated, the command uses
// its last key, but key extraction reports all of them, because it does not validate the arguments.
func (r *Row[V, T]) KeyOptions(names ...string) *Row[V, T] {
	r.Def.KeyOptions = names
	return r.MoreKeys(func(args [][]byte) (keys [][]byte) {
		for _, name := range names {
			for i := -r.Def.Arity; i+1 < len(args); i++ { // the options follow the required arguments
				if cmdarg.Is(args[i], name) {
					keys = append(keys, args[i+1])
				}
			}
		}
		return keys
	})
}

func (r *Row[V, T]) ReadingForm(name string) *Row[V, T] {
	r.Def.ReadOnlyVariant = name
	return r
}

// Signed declares which calls are logged with their client's address and name.
func (r *Row[V, T]) Signed(f func(args [][]byte) bool) *Row[V, T] {
	r.Def.Signed = f
	return r
}

func (r *Row[V, T]) Calls(f func(args [][]byte) []string) *Row[V, T] {
	r.Def.Calls = f
	return r
}

func (r *Row[V, T]) Scatter(s command.Scatter) *Row[V, T] {
	r.Def.Scatter = s
	return r
}

func (r *Row[V, T]) Join(j command.Join) *Row[V, T] {
	r.Def.Join = j
	return r
}

func (r *Row[V, T]) Wakes(w command.Wakes) *Row[V, T] {
	r.Def.Wakes = w
	return r
}

func (r *Row[V, T]) Scripting(s command.Scripting) *Row[V, T] {
	r.Def.Scripting = s
	return r
}

func (r *Row[V, T]) Patterns(f func(args [][]byte) [][]byte) *Row[V, T] {
	r.Def.Patterns = f
	return r
}

// Access overrides the key flags (such as RW): one value for the first key, and optionally one for the rest.
func (r *Row[V, T]) Access(first string, others ...string) *Row[V, T] {
	r.Def.Access = first
	r.Def.OtherAccess = strings.Join(others, "")
	return r
}

func (r *Row[V, T]) AccessBy(f func(args [][]byte) string) *Row[V, T] {
	r.Def.AccessBy = f
	return r
}

func (r *Row[V, T]) UnknownKeys(access ...string) *Row[V, T] {
	r.Def.UnknownKeys = access
	return r
}

func (r *Row[V, T]) Categories(names ...string) *Row[V, T] {
	r.Def.Categories = names
	return r
}

func (r *Row[V, T]) Complexity(text string) *Row[V, T] {
	r.Def.Complexity = text
	return r
}

// CallLevel gates a command or option that nodes at the lowest feature level lack.
func (r *Row[V, T]) CallLevel(f func(args [][]byte) int) *Row[V, T] {
	r.Def.CallLevel = f
	return r
}

func (r *Row[V, T]) Rewrite(f func(args [][]byte) [][]byte) *Row[V, T] {
	r.Def.Rewrite = f
	return r
}

func (r *Row[V, T]) Audit(policy command.AuditPolicy) *Row[V, T] {
	r.Def.Audit.Policy = policy
	return r
}

// ShowArgs declares that no argument contains a secret or a value, so that the audit log shows them.
func (r *Row[V, T]) ShowArgs() *Row[V, T] {
	r.Def.Audit.Show = command.ShowAll
	return r
}

func (r *Row[V, T]) Strict(f func(mayRead bool) string) *Row[V, T] {
	r.Def.Strict = f
	return r
}

func (r *Row[V, T]) TooLong(f func(args [][]byte) string) *Row[V, T] {
	r.Def.TooLong = f
	return r
}

// Globs marks a command that has a glob pattern among its arguments from first on, and limits that pattern.
func (r *Row[V, T]) Globs(first int) *Row[V, T] {
	r.Def.Globs = true
	return r.TooLong(func(args [][]byte) string { return glob.Refusal(args[first:]...) })
}

func (r *Row[V, T]) ShowsOwners() *Row[V, T] {
	r.Def.ShowsOwners = true
	return r
}

func (r *Row[V, T]) Since(version string) *Row[V, T] {
	r.Def.Since = version
	return r
}

func (r *Row[V, T]) NoOp(f func(V, [][]byte) (resp.Value, bool)) *Row[V, T] {
	r.Def.NoOp = f
	return r
}

// Precheck is like NoOp, but f also runs before the handler, which therefore sees only the calls that f has let pass.
func (r *Row[V, T]) Precheck(f func(V, [][]byte) (resp.Value, bool)) *Row[V, T] {
	r.Def.Prechecked = true
	return r.NoOp(f)
}

func (r *Row[V, T]) Effect(f func([][]byte, resp.Value) [][]byte) *Row[V, T] {
	r.Def.Effect = f
	return r
}

func (r *Row[V, T]) Grows(f func(V, [][]byte) bool) *Row[V, T] {
	r.Def.Grows = f
	return r
}

func (r *Row[V, T]) Waits(w *Wait) *Row[V, T] {
	r.Def.Waits = w
	return r.Flags(command.Blocking)
}

func (r *Row[V, T]) Session(f func([][]byte) string) *Row[V, T] {
	r.Def.Session = f
	return r
}
