package fsm

import (
	"math"

	"phonond/fsm/internal/numeric"
	"phonond/fsm/internal/object"
	"phonond/redisproto/resp"
)

// zaddOptions are the options of ZADD.
type zaddOptions struct{ nx, xx, gt, lt, ch, incr bool }

// parse reads the options at the beginning of args and returns the rest.
func (o *zaddOptions) parse(args [][]byte) (rest [][]byte) {
	for i, a := range args {
		switch {
		case is(a, "NX"):
			o.nx = true
		case is(a, "XX"):
			o.xx = true
		case is(a, "GT"):
			o.gt = true
		case is(a, "LT"):
			o.lt = true
		case is(a, "CH"):
			o.ch = true
		case is(a, "INCR"):
			o.incr = true
		default:
			return args[i:]
		}
	}
	return nil
}

// zaddCmd implements ZADD key [NX|XX] [GT|LT] [CH] [INCR] score member [score member ...].
func zaddCmd(t *txn, args [][]byte) resp.Value {
	var o zaddOptions
	elems := o.parse(args[2:])
	switch {
	case len(elems) == 0 || len(elems)%2 != 0:
		return resp.ErrSyntax
	case o.nx && o.xx:
		return resp.Err("ERR XX and NX options at the same time are not compatible")
	case o.gt && o.nx, o.lt && o.nx, o.gt && o.lt:
		return resp.Err("ERR GT, LT, and/or NX options at the same time are not compatible")
	case o.incr && len(elems) > 2:
		return resp.Err("ERR INCR option supports a single increment-element pair")
	}
	return t.zadd(args[1], o, elems)
}

// zincrbyCmd implements ZINCRBY key increment member.
func zincrbyCmd(t *txn, args [][]byte) resp.Value {
	o := zaddOptions{incr: true}
	elems := o.parse(args[2:]) // like Redis, parse ZADD's options here; any option then causes a syntax error
	if len(elems) != 2 {
		return resp.ErrSyntax
	}
	return t.zadd(args[1], zaddOptions{incr: true}, elems)
}

func (t *txn) zadd(key []byte, o zaddOptions, elems [][]byte) resp.Value {
	scores := make([]float64, len(elems)/2)
	for i := range scores {
		var ok bool
		scores[i], ok = numeric.ParseFloat(elems[2*i])
		if !ok {
			return resp.ErrNotFloat
		}
	}
	return t.addScores(key, o, scores, elems)
}

// addScores adds members or updates their scores. elems holds one equal-sized group of arguments per score, and
// each group ends with the member.
func (t *txn) addScores(key []byte, o zaddOptions, scores []float64, elems [][]byte) resp.Value {
	each := len(elems) / len(scores)
	z, ok := get[object.ZSet](&t.view, key)
	if !ok {
		return resp.ErrWrongType
	}

	z = edit(t, z)
	added, updated := 0, 0
	for i, by := range scores {
		z.Scores.PrefetchNames(elems[each-1:], each, i)
		name := elems[each*i+each-1]
		old, found := z.Score(name)
		to := by
		if found && o.incr {
			to += old
		}
		switch {
		case math.IsNaN(to):
			return resp.Err("ERR resulting score is not a number (NaN)")
		case o.skips(found, old, to):
			if o.incr {
				return resp.Null
			}
			continue
		case !found:
			added++
		case to != old:
			updated++
		}
		if !found || to != old {
			z.Replace(unsafeString(name), old, found, to)
		}
		if o.incr {
			t.storeScores(key, z, added+updated, "zincr")
			return score(to)
		}
	}

	t.storeScores(key, z, added+updated, "zadd")
	if o.ch {
		added += updated
	}
	return resp.Int(added)
}

// skips reports whether the options forbid giving a member the score to. old is its score, if it was found.
func (o *zaddOptions) skips(found bool, old, to float64) bool {
	if !found {
		return o.xx
	}
	return o.nx || (o.gt && to <= old) || (o.lt && to >= old)
}

// storeScores stores a sorted set if any of its members have changed.
func (t *txn) storeScores(key []byte, z object.ZSet, changed int, event string) {
	if changed > 0 {
		t.setObject(key, z, event)
	}
}

// zscoreCmd implements ZSCORE key member.
func zscoreCmd(z object.ZSet, args [][]byte) resp.Value { return scoreReply(z, args[2]) }

func scoreReply(z object.ZSet, name []byte) resp.Value {
	if f, ok := z.Score(name); ok {
		return score(f)
	}
	return resp.Null
}

// zmscoreCmd implements ZMSCORE key member [member ...].
func zmscoreCmd(z object.ZSet, args [][]byte) resp.Value {
	elems := make([]resp.Value, len(args)-2)
	for i, name := range args[2:] {
		elems[i] = scoreReply(z, name)
	}
	return resp.List(elems...)
}

func zcardCmd(z object.ZSet, _ [][]byte) resp.Value { return resp.Int(z.Len()) }

// zrankCmd implements ZRANK key member.
func zrankCmd(z object.ZSet, args [][]byte) resp.Value {
	if s, ok := z.Score(args[2]); ok {
		return resp.Int(z.Rank(object.Member{Score: s, Name: string(args[2])}))
	}
	return resp.Null
}

func zrevrankCmd(z object.ZSet, args [][]byte) resp.Value {
	reply := zrankCmd(z, args)
	if reply.Kind == resp.Integer {
		reply.Int = int64(z.Len()) - 1 - reply.Int
	}
	return reply
}

// zscanCmd implements ZSCAN key cursor [MATCH pattern] [COUNT count].
func zscanCmd(v *view, args [][]byte) resp.Value {
	z, ok := get[object.ZSet](v, args[1])
	if !ok {
		return scanWrongType(args)
	}
	// In the listpack encoding, Redis prints whole numbers as integers.
	listpack := encodingOf(z, &DefaultEncodingLimits) == "listpack"
	return scanElements(v, z.Scores, args, listpack, object.ScoreOrder,
		func(elems []resp.Value, name string, f float64) []resp.Value {
			if listpack {
				return append(elems, resp.Str(name), resp.Str(numeric.FormatNumber(f)))
			}
			return append(elems, resp.Str(name), resp.Str(numeric.FormatScore(f)))
		})
}

// zrandmemberCmd implements ZRANDMEMBER key [count [WITHSCORES]].
func zrandmemberCmd(v *view, args [][]byte) resp.Value {
	options, errReply := parseRandomOptions(args, "WITHSCORES")
	if errReply.IsError() {
		return errReply
	}
	z, ok := get[object.ZSet](v, args[1])
	if !ok {
		return resp.ErrWrongType
	}
	return randomElements(v, z.Scores, options, score)
}
