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

// keyScope is one thing that a request needs: a key, all keys that match a pattern, or all keys, for a
// command on whole databases.
type keyScope struct {
	key     []byte // the key or the pattern
	command string // the name of a command on whole databases
	region  string // the region whose group has the key or keys, "" if several may have some
	home    string // the region where that group is at home
}

func (n keyScope) String() string {
	what := n.command
	if what == "" {
		what = quote(n.key)
	}
	if n.region == "" {
		return what + " concerns several regions"
	}
	if n.home != "" && n.home != n.region {
		return fmt.Sprintf("%s lives in %s, in group %s", what, n.home, n.region)
	}
	return what + " lives in " + n.region
}

// advice says what a client can do if a need is in another region.
func (n keyScope) advice() string {
	if n.command != "" {
		return "Send " + n.command + " by itself"
	}
	return "Give keys that are used together the same {tag}; phononctl place can bring them to one region"
}

// maxQuoted is how many bytes of a key an error shows.
const maxQuoted = 64

// quote returns a key for an error: on one line and shortened.
func quote(key []byte) string {
	if len(key) > maxQuoted {
		return strconv.Quote(string(key[:maxQuoted])) + "..."
	}
	return strconv.Quote(string(key))
}

// scopes returns the needs of a call.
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

// crossSlot returns the error reply to a request whose keys are in several regions.
func (t *Table) crossSlot(watched []command.KeyVersion, calls []command.Call) resp.Value {
	var all []keyScope
	for _, w := range watched {
		all = append(all, keyScope{key: w.Key, region: t.Region(w.Key), home: t.homes[t.Region(w.Key)]})
	}
	for i := range calls {
		all = append(all, t.scopes(&calls[i])...)
	}
	i := slices.IndexFunc(all, func(n keyScope) bool { return n.region == "" || n.region != all[0].region })
	switch {
	case i < 0: // the table has changed meanwhile, and all keys are in one region
		return resp.ErrCrossSlot
	case i == 0:
		return resp.Err(fmt.Sprintf("%s: %v. %s", resp.ErrCrossSlot.Str, all[0], all[0].advice()))
	}
	return resp.Err(fmt.Sprintf("%s: %v, %v. %s", resp.ErrCrossSlot.Str, all[0], all[i], all[i].advice()))
}

// WrongGroup returns an explanation if a call in a script needs keys that are not, or not all, in
// the region that runs the script; else "".
func (t *Table) WrongGroup(region string, c *command.Call) string {
	if t.only == region {
		return ""
	}
	for _, n := range t.scopes(c) {
		if n.region != region {
			return fmt.Sprintf("%v, the script runs in %s. Name the keys of a script in KEYS: it runs where they live. %s", n, region, n.advice())
		}
	}
	return ""
}

// hasMatches reports whether a region has all keys that the patterns of a call, such as a SORT
// command, can match.
func (t *Table) hasMatches(c *command.Call, region string) bool {
	return t.only != "" || !slices.ContainsFunc(patterns(c), func(p []byte) bool { return t.regionOfPattern(p, "*") != region })
}

// patterns returns the patterns by which a call finds keys that it does not name.
func patterns(c *command.Call) [][]byte {
	if c.Spec.Patterns == nil {
		return nil
	}
	return c.Spec.Patterns(c.Args)
}

// regionOfPattern returns the region that has all keys that match a pattern, "" if several may have
// some. special are the pattern's wildcard characters. It assumes that they match no braces, since
// a key with braces could be in any region.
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
	const prefix = "phonon_" // which is in the key, and may be missing in its tag
	head := tag[:n]
	region := t.regionOfPrefix(head)
	switch rest, ok := bytes.CutPrefix(head, []byte(prefix)); {
	case ok && t.regionOfPrefix(rest) != region, strings.HasPrefix(prefix, string(head)) && t.regionOfPrefix(nil) != region:
		return ""
	}
	return region
}

// regionOfPrefix returns the region that has all keys whose tags begin with head, "" if several may
// have some.
func (t *Table) regionOfPrefix(head []byte) string {
	region, ok := t.rules.region(head)
	switch {
	case !ok:
		region = t.primary
	case region == "":
		region = t.spread.only()
	}
	for _, r := range t.rules {
		if len(r.Prefix) > len(head) && r.Prefix[:len(head)] == string(head) && r.Region != region {
			return ""
		}
	}
	return region
}
