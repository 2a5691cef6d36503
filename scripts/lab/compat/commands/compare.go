package commands

import (
	"cmp"
	"slices"
	"strconv"
	"strings"

	"phonond/redisproto/resp"
	"phonond/scripts/harness/knowndiffs"
)

// rule specifies how two replies are compared. The zero rule means byte for byte.
type rule struct {
	unordered   int   // if above 0, tuples of this many elements may come in any order
	within      int64 // integers may differ by this much
	counted     bool  // only the type and the number of elements are compared
	sampled     bool  // the reply is a random sample, and must be a subset of the next command's reply
	kind        bool  // only the type is compared
	deep        bool  // all lists in the reply are in any order
	scan        int   // if above 0, the reply is a SCAN cursor and unordered tuples of this size
	ignoreTimes bool  // times in stream metadata are ignored
	messages    bool  // a message that matches several patterns may arrive in any pattern order
}

// rules are the default rules, by command name.
var rules = map[string]*rule{
	"keys":                 {unordered: 1},
	"function|list":        {deep: true},
	"smembers":             {unordered: 1},
	"sunion":               {unordered: 1},
	"sinter":               {unordered: 1},
	"sdiff":                {unordered: 1},
	"hkeys":                {unordered: 1},
	"hvals":                {unordered: 1},
	"hgetall":              {unordered: 2},
	"spop":                 {counted: true},
	"srandmember":          {counted: true},
	"hrandfield":           {counted: true},
	"zrandmember":          {counted: true},
	"randomkey":            {kind: true},
	"ttl":                  {within: 3},
	"expiretime":           {within: 3},
	"pttl":                 {within: 3000},
	"pexpiretime":          {within: 3000},
	"config|get":           {unordered: 2},
	"command|list":         {unordered: 1},
	"pubsub|channels":      {unordered: 1},
	"pubsub|shardchannels": {unordered: 1},
	"memory|usage":         {kind: true},
	"object|idletime":      {within: 3},
	"object|freq":          {},
	"time":                 {kind: true},
	"client|id":            {kind: true},
	"lastsave":             {kind: true},
	"command|docs":         {kind: true},
	"latency|histogram":    {kind: true},
	"slowlog|len":          {kind: true},
	"slowlog|get":          {kind: true},
	"hello":                {kind: true},
	"xpending":             {ignoreTimes: true},
	"xinfo|stream":         {ignoreTimes: true},
	"xinfo|consumers":      {ignoreTimes: true},
	"scan":                 {scan: 1},
	"sscan":                {scan: 1},
	"hscan":                {scan: 2},
	"zscan":                {scan: 2},
}

// containers are the commands with subcommands, such as CLIENT.
var containers = map[string]bool{
	"client":   true,
	"config":   true,
	"object":   true,
	"script":   true,
	"pubsub":   true,
	"memory":   true,
	"command":  true,
	"slowlog":  true,
	"latency":  true,
	"cluster":  true,
	"debug":    true,
	"acl":      true,
	"function": true,
	"xgroup":   true,
	"xinfo":    true,
}

// nameOf returns a command's name as in the command specs, such as "client|list".
func nameOf(args []string) string {
	name := strings.ToLower(args[0])
	if containers[name] && len(args) > 1 {
		name += "|" + strings.ToLower(args[1])
	}
	return name
}

// difference is a step on which the replies of Redis and phonond differ.
type difference struct {
	at        int // index of the step whose replies differ
	name      string
	want, got resp.Value
	note      string
	allowed   *knowndiffs.Difference
}

// signature returns a text that is equal for differences that probably have the same cause.
func (d *difference) signature() string {
	return d.name + " " + gist(d.want) + " " + gist(d.got) + " " + d.note
}

func gist(v resp.Value) string {
	if v.IsError() {
		words := strings.Fields(v.Str)
		return strings.Join(words[:min(4, len(words))], " ")
	}
	return strconv.Itoa(int(v.Kind))
}

// compareOutcomes compares the outcomes of the steps. It calls report for each difference, and stops when
// report returns false.
func compareOutcomes(steps []step, want, got []outcome, report func(difference) bool) {
	queued := map[int][]step{} // the commands since MULTI, by connection
	for i := range got {
		s := steps[i]
		w, g := want[i], got[i]
		if !compareStep(steps, i, w.v, g.v, queued[s.conn], nextOf(want, got, i), report) {
			return
		}
		for k := range max(len(w.served), len(g.served)) {
			var a, b served
			if k < len(w.served) {
				a = w.served[k]
			}
			if k < len(g.served) {
				b = g.served[k]
			}
			if a.conn != b.conn || !equal(nil, a.v, b.v) {
				note := "waiting connection " + strconv.Itoa(max(a.conn, b.conn))
				if !report(difference{at: i, name: nameOf(s.args), want: a.v, got: b.v, note: note}) {
					return
				}
				break
			}
		}
		switch {
		case w.v.Kind == resp.Simple && w.v.Str == "QUEUED":
			queued[s.conn] = append(queued[s.conn], s)
		case s.op == opDo:
			switch strings.ToLower(s.args[0]) {
			case "multi", "exec", "discard", "reset":
				queued[s.conn] = nil
			}
		}
	}
}

// pair has the replies of Redis and of phonond to one command.
type pair struct{ want, got resp.Value }

func nextOf(want, got []outcome, i int) (p pair) {
	if i+1 < len(got) {
		p = pair{want: want[i+1].v, got: got[i+1].v}
	}
	return p
}

func compareStep(steps []step, i int, want, got resp.Value, queued []step, next pair, report func(difference) bool) bool {
	s := steps[i]
	name := nameOf(s.args)
	if name == "exec" && len(queued) > 0 && len(want.Elems) == len(queued) && len(got.Elems) == len(queued) && got.Kind == want.Kind {
		for k, q := range queued {
			if !compareReply(i, q, want.Elems[k], got.Elems[k], report) {
				return false
			}
		}
		return true
	}
	if s.rule != nil && s.rule.sampled && !want.IsError() && equal(&rule{counted: true}, want, got) {
		for _, p := range []pair{{want, next.want}, {got, next.got}} {
			if next.want.Kind != resp.None && !among(p.want, p.got) {
				return report(difference{
					at:   i,
					name: name,
					want: want,
					got:  got,
					note: "the sample has elements that are not in the value",
				})
			}
		}
	}
	return compareReply(i, s, want, got, report)
}

func compareReply(i int, s step, want, got resp.Value, report func(difference) bool) bool {
	name := nameOf(s.args)
	r := s.rule
	if r == nil {
		r = rules[name]
	}
	if equal(r, want, got) {
		return true
	}
	return report(difference{
		at:      i,
		name:    name,
		want:    want,
		got:     got,
		allowed: knowndiffs.Find(name, knowndiffs.Case{Args: s.args, Want: r.normal(want), Got: r.normal(got)}),
	})
}

// among reports whether every element of the first reply is in the second.
func among(drawn, whole resp.Value) bool {
	all := texts(whole)
	for _, t := range texts(drawn) {
		if !slices.Contains(all, t) {
			return false
		}
	}
	return true
}

// equal reports whether two replies are equal by a rule; nil means the zero rule.
func equal(r *rule, want, got resp.Value) bool {
	if want.Kind != got.Kind {
		return false
	}
	if r != nil && !want.IsError() {
		switch {
		case r.kind:
			return true
		case r.ignoreTimes:
			return same(ignoreTimes(want), ignoreTimes(got))
		case r.counted:
			return len(want.Elems) == len(got.Elems)
		case r.within > 0 && want.Int >= 0 && got.Int >= 0:
			return max(want.Int-got.Int, got.Int-want.Int) <= r.within
		case r.deep:
			return same(sorted(want, 1, true), sorted(got, 1, true))
		case r.scan > 0 && len(want.Elems) == 2 && len(got.Elems) == 2:
			return same(want.Elems[0], got.Elems[0]) && equal(&rule{unordered: r.scan}, want.Elems[1], got.Elems[1])
		case r.messages:
			return same(byPattern(want), byPattern(got))
		case r.unordered > 0:
			return same(sorted(want, r.unordered, false), sorted(got, r.unordered, false))
		}
	}
	return same(want, got)
}

// normal returns a reply with its elements in a fixed order, if the rule allows any order.
func (r *rule) normal(v resp.Value) resp.Value {
	switch {
	case r == nil:
		return v
	case r.scan > 0 && len(v.Elems) == 2:
		return resp.List(v.Elems[0], sorted(v.Elems[1], r.scan, false))
	case r.unordered > 0:
		return sorted(v, r.unordered, false)
	case r.deep:
		return sorted(v, 1, true)
	case r.ignoreTimes:
		return ignoreTimes(v)
	}
	return v
}

// ignoreTimes zeroes the times in stream metadata: when consumers were last seen, and when pending entries were
// delivered. A pending entry is a list that ends with its delivery time and count.
func ignoreTimes(v resp.Value) resp.Value {
	v.Elems = slices.Clone(v.Elems)
	last := len(v.Elems) - 1
	for i, e := range v.Elems {
		delivered := v.Kind == resp.Array && last < 4 && i == last-1 && v.Elems[last].Kind == resp.Integer
		if e.Kind == resp.Integer && (delivered || i > 0 && slices.Contains([]string{"idle", "seen-time"}, v.Elems[i-1].Str)) {
			e.Int = 0
		}
		v.Elems[i] = ignoreTimes(e)
	}
	return v
}

// same reports whether two values have the same type and content.
func same(a, b resp.Value) bool {
	return a.Kind == b.Kind && a.Int == b.Int && a.Str == b.Str && slices.EqualFunc(a.Elems, b.Elems, same)
}

// sorted returns v with its elements sorted in groups of size. If deep is true, the lists inside
// are sorted, too.
func sorted(v resp.Value, size int, deep bool) resp.Value {
	if len(v.Elems) == 0 {
		return v
	}
	elems := slices.Clone(v.Elems)
	if deep {
		for i := range elems {
			elems[i] = sorted(elems[i], 1, true)
		}
	}
	groups := slices.Collect(slices.Chunk(elems, size))
	slices.SortFunc(groups, func(a, b []resp.Value) int { return slices.CompareFunc(a, b, order) })
	v.Elems = slices.Concat(groups...)
	return v
}

// byPattern returns messages in a fixed order: those that arrived for several patterns are sorted
// by pattern.
func byPattern(v resp.Value) resp.Value {
	v.Elems = slices.Clone(v.Elems)
	one := func(a, b resp.Value) bool {
		return len(a.Elems) == 4 && len(b.Elems) == 4 && same(a.Elems[2], b.Elems[2]) && same(a.Elems[3], b.Elems[3])
	}
	for i := 0; i < len(v.Elems); {
		end := i + 1
		for end < len(v.Elems) && one(v.Elems[i], v.Elems[end]) {
			end++
		}
		slices.SortStableFunc(v.Elems[i:end], order)
		i = end
	}
	return v
}

func order(a, b resp.Value) int {
	return cmp.Or(cmp.Compare(a.Kind, b.Kind), cmp.Compare(a.Int, b.Int), strings.Compare(a.Str, b.Str),
		slices.CompareFunc(a.Elems, b.Elems, order))
}
