package knowndiffs

import (
	"slices"
	"strings"

	"phonond/redisproto/resp"
)

// Indexes of the fields in a command's COMMAND INFO entry.
const (
	infoName, infoFlags                 = 0, 2
	infoTips, infoKeys, infoSubcommands = 7, 8, 9
	infoParts                           = 10
)

// needsLeader lists the commands that Redis serves while loading or without its master, but phonond only with a
// leader.
var needsLeader = []string{"time", "eval", "eval_ro", "evalsha", "evalsha_ro", "fcall", "fcall_ro", "script|load"}

// sameInfo reports whether two replies to COMMAND INFO are equal except for the differences in [Table].
func sameInfo(c Case) bool { return equal(normalizeInfo(c.Want), normalizeInfo(c.Got)) }

// normalizeInfo strips from a COMMAND INFO reply the parts that are known to differ from Redis.
func normalizeInfo(v resp.Value) resp.Value {
	var all []resp.Value
	for _, e := range v.Elems {
		if len(e.Elems) != infoParts {
			all = append(all, e)
			continue
		}
		parts := slices.Clone(e.Elems)
		name := parts[infoName].Str
		parts[infoTips] = resp.Value{}
		parts[infoFlags] = without(parts[infoFlags], func(f resp.Value) bool {
			return f.Str == "no_async_loading" || slices.Contains(needsLeader, name) && (f.Str == "loading" || f.Str == "stale")
		})
		var specs []resp.Value
		for _, spec := range parts[infoKeys].Elems {
			if len(spec.Elems) > 1 && spec.Elems[0].Str == "notes" {
				spec.Elems = spec.Elems[2:]
			}
			specs = append(specs, spec)
		}
		parts[infoKeys] = resp.List(specs...)
		parts[infoSubcommands] = normalizeInfo(without(parts[infoSubcommands], func(sub resp.Value) bool {
			return name == "cluster" || newerSubcommands[sub.Elems[infoName].Str]
		}))
		parts[infoSubcommands].Elems = slices.SortedFunc(slices.Values(parts[infoSubcommands].Elems), func(a, b resp.Value) int {
			return strings.Compare(a.Elems[infoName].Str, b.Elems[infoName].Str)
		})
		all = append(all, resp.List(parts...))
	}
	return resp.List(all...)
}

// newerSubcommands has the subcommands that are newer than Redis 7.0.
var newerSubcommands = map[string]bool{"client|no-touch": true, "client|setinfo": true}

func without(v resp.Value, drop func(resp.Value) bool) resp.Value {
	v.Elems = slices.DeleteFunc(slices.Clone(v.Elems), drop)
	return v
}
