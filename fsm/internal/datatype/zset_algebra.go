package datatype

import (
	"iter"
	"math"
	"slices"

	"phonond/fsm/internal/cmdarg"
	"phonond/fsm/internal/heapsize"
	"phonond/fsm/internal/numeric"
	"phonond/fsm/internal/object"
	"phonond/redisproto/resp"
)

// zsource is an input of ZUNION and similar commands: a sorted set, or a set, whose members have
// the score 1.
type zsource struct {
	z      object.ZSet
	s      object.Set
	weight float64
}

func (src *zsource) len() int { return src.z.Len() + src.s.Len() }

func (src *zsource) each(f func(m object.Member) bool) {
	src.z.Each(f)
	src.s.Each(func(name string) bool { return f(object.Member{Score: 1, Name: name}) })
}

func (src *zsource) score(name string) (float64, bool) {
	if src.s.Exists() {
		return 1, src.s.Has([]byte(name))
	}
	return src.z.Score([]byte(name))
}

// weigh returns a score multiplied by the weight of its source, or 0 if the product is NaN.
func (src *zsource) weigh(score float64) float64 { return numberOr0(src.weight * score) }

// smaller returns the minimum of a and b, or a if either is NaN.
func smaller(a, b float64) float64 {
	if b < a {
		return b
	}
	return a
}

func addScores(a, b float64) float64 { return numberOr0(a + b) }

func numberOr0(f float64) float64 {
	if math.IsNaN(f) {
		return 0
	}
	return f
}

// zcombination holds the parsed arguments of ZUNION and similar commands.
type zcombination struct {
	sources    []zsource
	aggregate  func(a, b float64) float64
	withScores bool
	limit      int64 // LIMIT of ZINTERCARD; 0 for none
}

// zoptions selects the options that a command accepts.
type zoptions struct{ weights, scores, limit bool }

// parseZCombination parses the arguments of the named command, starting at numkeys.
func parseZCombination(v View, name string, args [][]byte, has zoptions) (c zcombination, errReply resp.Value) {
	n, ok := numeric.ParseInt(args[0])
	switch {
	case !ok:
		return c, resp.ErrNotInteger
	case n < 1:
		return c, resp.Err("ERR at least 1 input key is needed for '" + name + "' command")
	case n > int64(len(args)-1):
		return c, resp.ErrSyntax
	}
	c.aggregate = addScores
	c.sources = make([]zsource, n)
	for i := range c.sources {
		src := &c.sources[i]
		src.weight = 1
		var isSet, isZSet bool
		src.s, isSet = get[object.Set](v, args[1+i])
		src.z, isZSet = get[object.ZSet](v, args[1+i])
		if !isSet && !isZSet {
			return c, resp.ErrWrongType
		}
	}
	return c, c.parse(v, args[1+n:], has)
}

func (c *zcombination) parse(v View, args [][]byte, has zoptions) resp.Value {
	repeated := false
	for len(args) > 0 {
		used := 2
		switch a := args[0]; {
		case has.weights && cmdarg.Is(a, "WEIGHTS") && len(args) > len(c.sources):
			for i := range c.sources {
				var ok bool
				c.sources[i].weight, ok = numeric.ParseFloat(args[1+i])
				if !ok {
					return resp.Err("ERR weight value is not a float")
				}
			}
			used = 1 + len(c.sources)
		case has.weights && cmdarg.Is(a, "AGGREGATE") && len(args) > 1:
			switch how := args[1]; {
			case cmdarg.Is(how, "SUM"):
				if repeated && !v.LegacyIgnoresSum() {
					c.aggregate = addScores
				}
			case cmdarg.Is(how, "MIN"):
				c.aggregate = smaller
			case cmdarg.Is(how, "MAX"):
				c.aggregate = func(a, b float64) float64 { return -smaller(-a, -b) }
			default:
				return resp.ErrSyntax
			}
			repeated = true
		case has.scores && cmdarg.Is(a, "WITHSCORES"):
			c.withScores = true
			used = 1
		case has.limit && cmdarg.Is(a, "LIMIT") && len(args) > 1:
			var ok bool
			c.limit, ok = cmdarg.ParseCount(args[1])
			if !ok {
				return resp.Err("ERR LIMIT can't be negative")
			}
		default:
			return resp.ErrSyntax
		}
		args = args[used:]
	}
	return resp.Value{}
}

// bySize returns the sources from the smallest to the largest. Redis adds up scores in this order,
// which affects rounding.
func (c *zcombination) bySize() []zsource {
	slices.SortStableFunc(c.sources, func(a, b zsource) int { return a.len() - b.len() })
	return c.sources
}

// zop is a sorted set operation: union, intersection or difference.
type zop func(v View, c *zcombination) object.ZSet

func zunite(v View, c *zcombination) object.ZSet {
	sums := object.NewScores(v.Hasher())
	for _, src := range c.sources {
		v.Compare(src.len()) // all in advance, so that a refusal is quick
	}
	for _, src := range c.bySize() {
		for m := range src.each {
			f := src.weigh(m.Score)
			if old := sums.Get([]byte(m.Name)); old != nil {
				f = c.aggregate(old.Val, f)
			} else {
				v.Charge(heapsize.ScoredMember + elementBytes)
			}
			sums.SetShared(m.Name, f+0) // f+0 turns a score of -0 into 0
		}
	}
	return object.ZSetOf(sums)
}

func zintersect(v View, c *zcombination) object.ZSet {
	z := object.NewZSet(v.Hasher())
	for name, score := range c.common(v) {
		addMember(v, z, name, score)
	}
	return z
}

// common returns the members that all sources have, with their combined scores.
func (c *zcombination) common(v View) iter.Seq2[string, float64] {
	sources := c.bySize()
	each := compareMembers(v, sources[0].len(), len(sources), c.limit)
	return func(yield func(name string, score float64) bool) {
		sources[0].each(func(m object.Member) bool {
			v.Compare(each)
			sum := sources[0].weigh(m.Score)
			for i := range sources[1:] {
				src := &sources[1+i]
				score, ok := src.score(m.Name)
				if !ok {
					return true
				}
				sum = c.aggregate(sum, src.weight*score) // a NaN makes the sum NaN, as in Redis
			}
			return yield(m.Name, sum)
		})
	}
}

func zsubtract(v View, c *zcombination) object.ZSet {
	z := object.NewZSet(v.Hasher())
	v.Compare(c.sources[0].len() * len(c.sources))
	for m := range c.sources[0].each {
		if !slices.ContainsFunc(c.sources[1:], func(src zsource) bool {
			_, ok := src.score(m.Name)
			return ok
		}) {
			addMember(v, z, m.Name, m.Score)
		}
	}
	return z
}

// zcombineCmd returns the handler of ZUNION|ZINTER|ZDIFF numkeys key [key ...] [option ...].
func zcombineCmd(name string, op zop, weights bool) readFunc {
	return func(v View, args [][]byte) resp.Value {
		c, errReply := parseZCombination(v, name, args[1:], zoptions{weights: weights, scores: true})
		if errReply.IsError() {
			return errReply
		}
		z := op(v, &c)
		return zmembersReply(v, members(v, z, object.Ranks{From: 0, To: z.Len() - 1}, false), c.withScores)
	}
}

// zcombineStoreCmd is like zcombineCmd for the STORE variants, which take a destination key before numkeys.
func zcombineStoreCmd(name string, op zop, weights bool) writeFunc {
	return func(t Tx, args [][]byte) resp.Value {
		c, errReply := parseZCombination(t, name, args[2:], zoptions{weights: weights})
		if errReply.IsError() {
			return errReply
		}
		z := op(t, &c)
		t.ReplaceObject(args[1], z, name)
		return resp.Int(z.Len())
	}
}

// zintercardCmd implements ZINTERCARD numkeys key [key ...] [LIMIT limit].
func zintercardCmd(v View, args [][]byte) resp.Value {
	c, errReply := parseZCombination(v, "zintercard", args[1:], zoptions{limit: true})
	if errReply.IsError() {
		return errReply
	}
	n := int64(0)
	for range c.common(v) {
		if n++; n == c.limit {
			break
		}
	}
	return resp.Int64(n)
}
