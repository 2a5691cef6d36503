package datatype

import (
	"cmp"
	"slices"

	"phonond/fsm/internal/cmdarg"
	"phonond/fsm/internal/geo"
	"phonond/fsm/internal/numeric"
	"phonond/fsm/internal/object"
	"phonond/redisproto/resp"
)

// geoSearch holds the parsed arguments of GEOSEARCH and similar commands.
type geoSearch struct {
	z                             object.ZSet
	area                          geo.Area
	unit                          float64 // meters per unit of distance in replies
	withDist, withHash, withCoord bool
	sorted, desc                  bool
	count                         int64 // maximum number of results, 0 for all
	any                           bool  // return the first points found instead of the nearest
	store                         []byte
	storeDist                     bool
}

// geoResult is a point that matches a search.
type geoResult struct {
	object.Member
	point    geo.Point
	distance float64 // meters from the center of the search
}

// geoResultBytes is the size of a geoResult.
const geoResultBytes = 48

func geosearchCmd(v View, args [][]byte) resp.Value {
	q, errReply := parseArea(v, args, 1)
	if errReply.IsError() {
		return errReply
	}
	return q.reply(v)
}

// geosearchstoreCmd implements GEOSEARCHSTORE destination source option [option ...].
func geosearchstoreCmd(t Tx, args [][]byte) resp.Value {
	q, errReply := parseArea(t, args, 2)
	if errReply.IsError() {
		return errReply
	}
	q.store = args[1]
	return storeFound(t, &q, "geosearchstore")
}

// radiusParser reads the arguments of GEORADIUS or GEORADIUSBYMEMBER.
type radiusParser func(v View, args [][]byte, mayStore bool) (geoSearch, resp.Value)

func georadiusCmd(parse radiusParser) writeFunc {
	return func(t Tx, args [][]byte) resp.Value {
		q, errReply := parse(t, args, true)
		switch {
		case errReply.IsError():
			return errReply
		case q.store == nil:
			return q.reply(t)
		}
		return storeFound(t, &q, "georadiusstore")
	}
}

func georadiusROCmd(parse radiusParser) readFunc {
	return func(v View, args [][]byte) resp.Value {
		q, errReply := parse(v, args, false)
		if errReply.IsError() {
			return errReply
		}
		return q.reply(v)
	}
}

// reply runs the search and formats its results.
func (q *geoSearch) reply(v View) resp.Value {
	found := q.find(v)
	elems := NewElems(v, len(found))[:len(found)]
	for i, r := range found {
		elems[i] = resp.Str(r.Name)
		if !q.withMore() {
			continue
		}
		parts := append(NewElems(v, 4), elems[i])
		if q.withDist {
			parts = append(parts, distanceReply(r.distance/q.unit))
		}
		if q.withHash {
			parts = append(parts, resp.Int64(int64(r.Score)))
		}
		if q.withCoord {
			v.Charge(2 * (resp.ValueBytes + numberBytes))
			parts = append(parts, pointReply(r.point))
		}
		elems[i] = resp.List(parts...)
	}
	return resp.List(elems...)
}

func storeFound(t Tx, q *geoSearch, event string) resp.Value {
	z := object.NewZSet(t.Hasher())
	for _, r := range q.find(t) {
		if q.storeDist {
			r.Score = r.distance / q.unit
		}
		addMember(t, z, r.Name, r.Score)
	}
	t.ReplaceObject(q.store, z, event)
	return resp.Int(z.Len())
}

// find returns the points in the area. A score is a geohash, so a few ranges of scores cover the area. They also cover
// points outside it, which is why each one is tested. COUNT without ANY implies sorting by distance.
func (q *geoSearch) find(v View) []geoResult {
	if !q.z.Exists() {
		return nil
	}
	var found []geoResult
	full := func() bool { return q.any && int64(len(found)) == q.count }
	for _, scores := range q.area.Ranges() {
		q.z.EachFrom(scores.Low, func(m object.Member) bool {
			if full() || m.Score >= scores.High {
				return false
			}
			v.Compare(1)
			p := geo.At(m.Score)
			if distance, ok := q.area.Has(p); ok {
				v.Charge(2 * geoResultBytes) // a slice that grows is copied
				found = append(found, geoResult{Member: m, point: p, distance: distance})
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

var errGeoMember = resp.Err("ERR could not decode requested zset member")

// parseRadius parses the arguments of GEORADIUS.
func parseRadius(v View, args [][]byte, mayStore bool) (q geoSearch, errReply resp.Value) {
	var ok bool
	q.z, ok = get[object.ZSet](v, args[1])
	if !ok {
		return q, resp.ErrWrongType
	}
	q.area.Center, errReply = parsePoint(args[2], args[3])
	if errReply.IsError() {
		return q, errReply
	}
	errReply = q.parseCircle(args[4], args[5])
	if errReply.IsError() {
		return q, errReply
	}
	return q, q.parseRadiusOptions(args[6:], mayStore)
}

// parseRadiusByMember parses the arguments of GEORADIUSBYMEMBER. As in Redis, the radius and unit are not
// validated if the key does not exist.
func parseRadiusByMember(v View, args [][]byte, mayStore bool) (q geoSearch, errReply resp.Value) {
	var ok bool
	q.z, ok = get[object.ZSet](v, args[1])
	if !ok {
		return q, resp.ErrWrongType
	}
	if q.z.Exists() {
		q.area.Center, ok = geoPoint(q.z, args[2])
		if !ok {
			return q, errGeoMember
		}
		errReply = q.parseCircle(args[3], args[4])
		if errReply.IsError() {
			return q, errReply
		}
	}
	return q, q.parseRadiusOptions(args[5:], mayStore)
}

func (q *geoSearch) parseRadiusOptions(args [][]byte, mayStore bool) resp.Value {
	for len(args) > 0 {
		used, errReply := q.parseOption(args)
		switch {
		case errReply.IsError():
			return errReply
		case used > 0:
		case mayStore && (cmdarg.Is(args[0], "STORE") || cmdarg.Is(args[0], "STOREDIST")) && len(args) > 1:
			q.store = args[1]
			q.storeDist = cmdarg.Is(args[0], "STOREDIST")
			used = 2
		default:
			return resp.ErrSyntax
		}
		args = args[used:]
	}
	if q.store != nil && q.withMore() {
		return resp.Err("ERR STORE option in GEORADIUS is not compatible with WITHDIST, WITHHASH and WITHCOORD options")
	}
	return q.checkCount()
}

// parseArea parses the arguments of GEOSEARCH or GEOSEARCHSTORE. key is the index of the source key in args.
func parseArea(v View, args [][]byte, key int) (q geoSearch, errReply resp.Value) {
	var ok bool
	q.z, ok = get[object.ZSet](v, args[key])
	if !ok {
		return q, resp.ErrWrongType
	}

	stores, name := key > 1, string(args[0])
	args = args[key+1:]
	var member, point, circle bool
	for len(args) > 0 {
		var used int
		used, errReply = q.parseOption(args)
		if errReply.IsError() {
			return q, errReply
		}
		switch a, left := args[0], len(args)-1; {
		case used > 0:
		case cmdarg.Is(a, "FROMMEMBER") && left >= 1 && !point:
			q.area.Center, ok = geoPoint(q.z, args[1])
			if !ok && q.z.Exists() {
				return q, errGeoMember
			}
			member, used = true, 2
		case cmdarg.Is(a, "FROMLONLAT") && left >= 2 && !member:
			q.area.Center, errReply = parsePoint(args[1], args[2])
			point, used = true, 3
		case cmdarg.Is(a, "BYRADIUS") && left >= 2 && !q.area.Box:
			errReply = q.parseCircle(args[1], args[2])
			circle, used = true, 3
		case cmdarg.Is(a, "BYBOX") && left >= 3 && !circle:
			errReply = q.parseBox(args[1], args[2], args[3])
			used = 4
		case cmdarg.Is(a, "STOREDIST") && stores:
			q.storeDist = true
			used = 1
		default:
			errReply = resp.ErrSyntax
		}
		if errReply.IsError() {
			return q, errReply
		}
		args = args[used:]
	}

	switch {
	case stores && q.withMore():
		return q, resp.Err("ERR GEOSEARCHSTORE is not compatible with WITHDIST, WITHHASH and WITHCOORD options")
	case !member && !point:
		return q, resp.Err("ERR exactly one of FROMMEMBER or FROMLONLAT can be specified for " + name)
	case !circle && !q.area.Box:
		return q, resp.Err("ERR exactly one of BYRADIUS and BYBOX can be specified for " + name)
	}
	return q, q.checkCount()
}

// parseOption parses an option common to all geo searches, and returns the number of arguments consumed: 0 for
// any other option.
func (q *geoSearch) parseOption(args [][]byte) (used int, errReply resp.Value) {
	switch a := args[0]; {
	case cmdarg.Is(a, "WITHDIST"):
		q.withDist = true
	case cmdarg.Is(a, "WITHHASH"):
		q.withHash = true
	case cmdarg.Is(a, "WITHCOORD"):
		q.withCoord = true
	case cmdarg.Is(a, "ANY"):
		q.any = true
	case cmdarg.Is(a, "ASC"):
		q.sorted = true
		q.desc = false
	case cmdarg.Is(a, "DESC"):
		q.sorted = true
		q.desc = true
	case cmdarg.Is(a, "COUNT") && len(args) > 1:
		var ok bool
		q.count, ok = numeric.ParseInt(args[1])
		if !ok {
			return 0, resp.ErrNotInteger
		}
		if q.count <= 0 {
			return 0, resp.Err("ERR COUNT must be > 0")
		}
		return 2, errReply
	default:
		return 0, errReply
	}
	return 1, errReply
}

func (q *geoSearch) withMore() bool { return q.withDist || q.withHash || q.withCoord }

func (q *geoSearch) checkCount() (errReply resp.Value) {
	if q.any && q.count == 0 {
		return resp.Err("ERR the ANY argument requires COUNT argument")
	}
	return errReply
}

func (q *geoSearch) parseCircle(radius, unit []byte) resp.Value {
	return q.parseLengths(unit, length{arg: radius, name: "radius", meters: &q.area.Radius})
}

func (q *geoSearch) parseBox(width, height, unit []byte) resp.Value {
	q.area.Box = true
	return q.parseLengths(unit, length{arg: width, name: "width", meters: &q.area.Width}, length{
		arg:    height,
		name:   "height",
		meters: &q.area.Height,
	})
}

// length pairs a distance argument of a geo search with the field that receives its value in meters.
type length struct {
	arg    []byte
	name   string
	meters *float64
}

func (q *geoSearch) parseLengths(unit []byte, lengths ...length) (errReply resp.Value) {
	negative := false
	for _, l := range lengths {
		var ok bool
		*l.meters, ok = numeric.ParseFloat(l.arg)
		if !ok {
			return resp.Err("ERR need numeric " + l.name)
		}
		negative = negative || *l.meters < 0
	}
	switch {
	case negative && q.area.Box:
		return resp.Err("ERR height or width cannot be negative")
	case negative:
		return resp.Err("ERR radius cannot be negative")
	}
	var ok bool
	q.unit, ok = parseUnit(unit)
	if !ok {
		return errGeoUnit
	}
	for _, l := range lengths {
		*l.meters *= q.unit
	}
	return errReply
}
