package fsm

import (
	"cmp"
	"slices"

	"phonond/fsm/geo"
	"phonond/redisproto/resp"
)

// geoSearch holds the parsed arguments of GEOSEARCH and similar commands.
type geoSearch struct {
	z                             zset
	area                          geo.Area
	unit                          float64 // meters per unit of distance in replies
	withDist, withHash, withCoord bool
	sorted, desc                  bool
	count                         int64 // 0 for all
	any                           bool  // return the first points found instead of the nearest
	store                         []byte
	storeDist                     bool
}

// geoResult is a point that matches a search.
type geoResult struct {
	zmember
	point    geo.Point
	distance float64 // in meters
}

func geosearchCmd(v *View, args [][]byte) resp.Value {
	q, fault := v.parseArea(args, 1)
	if fault.IsError() {
		return fault
	}
	return q.reply()
}

func geosearchstoreCmd(t *Tx, args [][]byte) resp.Value {
	q, fault := t.parseArea(args, 2)
	if fault.IsError() {
		return fault
	}
	q.store = args[1]
	return t.storeFound(&q, "geosearchstore")
}

// radiusParser reads the arguments of GEORADIUS or GEORADIUSBYMEMBER.
type radiusParser func(v *View, args [][]byte, mayStore bool) (geoSearch, resp.Value)

func georadiusCmd(t *Tx, args [][]byte) resp.Value {
	return t.searchRadius(args, (*View).parseRadius)
}
func georadiusbymemberCmd(t *Tx, args [][]byte) resp.Value {
	return t.searchRadius(args, (*View).parseRadiusByMember)
}

func (t *Tx) searchRadius(args [][]byte, parse radiusParser) resp.Value {
	q, fault := parse(&t.View, args, true)
	switch {
	case fault.IsError():
		return fault
	case q.store == nil:
		return q.reply()
	}
	return t.storeFound(&q, "georadiusstore")
}

func georadiusROCmd(v *View, args [][]byte) resp.Value {
	return v.readRadius(args, (*View).parseRadius)
}
func georadiusbymemberROCmd(v *View, args [][]byte) resp.Value {
	return v.readRadius(args, (*View).parseRadiusByMember)
}

func (v *View) readRadius(args [][]byte, parse radiusParser) resp.Value {
	q, fault := parse(v, args, false)
	if fault.IsError() {
		return fault
	}
	return q.reply()
}

// reply runs the search and formats its results.
func (q *geoSearch) reply() resp.Value {
	found := q.find()
	elems := make([]resp.Value, len(found))
	for i, r := range found {
		elems[i] = resp.Str(r.name)
		if !q.withDist && !q.withHash && !q.withCoord {
			continue
		}
		parts := append(make([]resp.Value, 0, 4), elems[i])
		if q.withDist {
			parts = append(parts, distanceReply(r.distance/q.unit))
		}
		if q.withHash {
			parts = append(parts, resp.Int64(int64(r.score)))
		}
		if q.withCoord {
			parts = append(parts, pointReply(r.point))
		}
		elems[i] = resp.List(parts...)
	}
	return resp.List(elems...)
}

func (t *Tx) storeFound(q *geoSearch, event string) resp.Value {
	z := newZSet(t.m.hasher())
	for _, r := range q.find() {
		if q.storeDist {
			r.score = r.distance / q.unit
		}
		z.set(r.name, r.score)
	}
	t.replaceObject(q.store, z, event)
	return resp.Int(z.len())
}

func (q *geoSearch) find() []geoResult {
	if q.z.zsetElems == nil {
		return nil
	}
	var found []geoResult
	full := func() bool { return q.any && int64(len(found)) == q.count }
	for _, scores := range q.area.Ranges() {
		q.z.order.Ascend(zmember{score: scores.Low}, func(m zmember) bool {
			if full() || m.score >= scores.High {
				return false
			}
			p := geo.At(m.score)
			if distance, ok := q.area.Has(p); ok {
				found = append(found, geoResult{m, p, distance})
			}
			return true
		})
	}
	if q.sorted || q.count > 0 && !q.any {
		slices.SortStableFunc(found, func(a, b geoResult) int {
			if q.desc {
				a, b = b, a
			}
			return cmp.Compare(a.distance, b.distance)
		})
	}
	if q.count > 0 {
		found = found[:min(int64(len(found)), q.count)]
	}
	return found
}
