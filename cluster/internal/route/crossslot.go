package route

import (
	"bytes"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// keyScope is a set of keys that a request accesses: one key, all keys matching a pattern, or a whole database.
type keyScope struct {
	key     []byte // the key or the pattern
	command string // the command name, if the scope is a whole database
	region  string // the group that owns the keys; "" if they may span groups
	home    string // the region in which the group's leader should run
}

func (s keyScope) String() string {
	what := s.command
	if what == "" {
		what = quote(s.key)
	}
	if s.region == "" {
		return what + " spans several regions"
	}
	if s.home != "" && s.home != s.region {
		return fmt.Sprintf("%s lives in %s, in group %s", what, s.home, s.region)
	}
	return what + " lives in " + s.region
}

// advice returns the hint, for an error message, on how to handle keys that are in another region.
func (s keyScope) advice() string {
	if s.command != "" {
		return "Send " + s.command + " by itself"
	}
	return "Give keys that are used together the same {tag}; phononctl place can bring them to one region"
}

// maxQuoted is the longest key prefix, in bytes, shown in an error.
const maxQuoted = 64

// quote formats a key for an error message: escaped and truncated.
func quote(key []byte) string {
	if len(key) > maxQuoted {
		return strconv.Quote(string(key[:maxQuoted])) + "..."
	}
	return strconv.Quote(string(key))
}

// scopes returns the key scopes that c accesses.
func (t *Table) scopes(c *command.Call) (list []keyScope) {
	defer func() {
		for i := range list {
			list[i].home = t.homes[list[i].region]
		}
	}()
	if c.Spec.Scatter == command.AllGroups {
		if p := patterns(c); len(p) > 0 {
			return []keyScope{{key: p[0], region: t.regionOfPattern(p[0], `*?[\`)}}
		}
		return []keyScope{{command: strings.ToUpper(strings.ReplaceAll(c.Spec.Name, "|", " ")), region: t.only}}
	}
	keys, _ := c.Spec.Keys(nil, c.Args)
	for _, key := range keys {
		list = append(list, keyScope{key: key, region: t.Region(key)})
	}
	for _, p := range patterns(c) {
		list = append(list, keyScope{key: p, region: t.regionOfPattern(p, "*")})
	}
	return list
}

// crossSlot returns the CROSSSLOT error for a request whose keys span regions.
func (t *Table) crossSlot(watched []command.KeyVersion, calls []command.Call) resp.Value {
	var all []keyScope
	for _, w := range watched {
		all = append(all, keyScope{key: w.Key, region: t.Region(w.Key), home: t.homes[t.Region(w.Key)]})
	}
	for i := range calls {
		all = append(all, t.scopes(&calls[i])...)
	}
	i := slices.IndexFunc(all, func(s keyScope) bool { return s.region == "" || s.region != all[0].region })
	switch {
	case i < 0: // the slot table has changed since routing, and the keys are now in one region
		return resp.ErrCrossSlot
	case i == 0:
		return resp.Err(fmt.Sprintf("%s: %v. %s", resp.ErrCrossSlot.Str, all[0], all[0].advice()))
	}
	return resp.Err(fmt.Sprintf("%s: %v, %v. %s", resp.ErrCrossSlot.Str, all[0], all[i], all[i].advice()))
}

// WrongGroup returns the error text for a script in the given region that calls c on keys of another region. It
// returns "" if the region owns all keys of c.
func (t *Table) WrongGroup(region string, c *command.Call) string {
	if t.only == region {
		return ""
	}
	for _, s := range t.scopes(c) {
		if s.region != region {
			return fmt.Sprintf("%v, the script runs in %s. Name the keys of a script in KEYS: it runs where they live. %s",
				s, region, s.advice())
		}
	}
	return ""
}

// hasMatches reports whether region owns every key that the patterns of c (such as SORT BY) can match.
func (t *Table) hasMatches(c *command.Call, region string) bool {
	return t.only != "" || !slices.ContainsFunc(patterns(c), func(p []byte) bool {
		return t.regionOfPattern(p, "*") != region
	})
}

// patterns returns the key patterns in the arguments of c.
func patterns(c *command.Call) [][]byte {
	if c.Spec.Patterns == nil {
		return nil
	}
	return c.Spec.Patterns(c.Args)
}

// regionOfPattern returns the region that owns every key matching pattern, or "" if the keys may span regions.
// special lists the wildcard characters. Wildcards are assumed not to match braces, since a hash tag could put
// the key in any region.
func (t *Table) regionOfPattern(pattern []byte, special string) string {
	if p := t.migration; p != nil {
		if region := p.Before.regionOfPattern(pattern, special); region == p.After.regionOfPattern(pattern, special) {
			return region
		}
		return ""
	}
	if t.only != "" {
		return t.only
	}
	tag := Tag(pattern)
	n := bytes.IndexAny(tag, special)
	if n < 0 {
		return t.Region(pattern)
	}
	// The text before the first wildcard is normally a prefix of every matching key's tag. The exception is a key such
	// as phonon_R.refcount, whose tag is R: see [Tag]. So "phonon_eu:*" also matches keys whose tags start with "eu:",
	// and "pho*" matches keys with any tag. Those must be in the same region too.
	const prefix = "phonon_"
	head := tag[:n]
	region := t.regionOfPrefix(head)
	if rest, ok := bytes.CutPrefix(head, []byte(prefix)); ok && t.regionOfPrefix(rest) != region {
		return ""
	}
	mayMatchAnyResource := strings.HasPrefix(prefix, string(head))
	if mayMatchAnyResource && t.regionOfPrefix(nil) != region {
		return ""
	}
	return region
}

// regionOfPrefix returns the region that owns every key whose tag starts with head, or "" if the keys may span
// regions.
func (t *Table) regionOfPrefix(head []byte) string {
	region, ok := t.rules.region(head)
	switch {
	case !ok:
		region = t.primary
	case region == "":
		region = t.spread.only()
	}
	// A rule with a longer prefix may place some of the keys elsewhere.
	for _, r := range t.rules {
		if len(r.Prefix) > len(head) && r.Prefix[:len(head)] == string(head) && r.Region != region {
			return ""
		}
	}
	return region
}
