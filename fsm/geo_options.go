package fsm

import "phonond/redisproto/resp"

var errGeoMember = resp.Err("ERR could not decode requested zset member")

// parseRadius parses the arguments of GEORADIUS.
func (v *View) parseRadius(args [][]byte, mayStore bool) (q geoSearch, fault resp.Value) {
	var ok bool
	if q.z, ok = get[zset](v, args[1]); !ok {
		return q, resp.ErrWrongType
	}
	if q.area.Center, fault = parsePoint(args[2], args[3]); fault.IsError() {
		return q, fault
	}
	if fault = q.parseCircle(args[4], args[5]); fault.IsError() {
		return q, fault
	}
	return q, q.parseRadiusOptions(args[6:], mayStore)
}

// parseRadiusByMember parses the arguments of GEORADIUSBYMEMBER. As in Redis, the radius and unit are not
// validated if the key does not exist.
func (v *View) parseRadiusByMember(args [][]byte, mayStore bool) (q geoSearch, fault resp.Value) {
	var ok bool
	if q.z, ok = get[zset](v, args[1]); !ok {
		return q, resp.ErrWrongType
	}
	if q.z.zsetElems != nil {
		if q.area.Center, ok = q.z.point(args[2]); !ok {
			return q, errGeoMember
		}
		if fault = q.parseCircle(args[3], args[4]); fault.IsError() {
			return q, fault
		}
	}
	return q, q.parseRadiusOptions(args[5:], mayStore)
}

func (q *geoSearch) parseRadiusOptions(args [][]byte, mayStore bool) resp.Value {
	for len(args) > 0 {
		used, fault := q.parseOption(args)
		switch {
		case fault.IsError():
			return fault
		case used > 0:
		case mayStore && (is(args[0], "STORE") || is(args[0], "STOREDIST")) && len(args) > 1:
			q.store, q.storeDist, used = args[1], is(args[0], "STOREDIST"), 2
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
func (v *View) parseArea(args [][]byte, key int) (q geoSearch, fault resp.Value) {
	var ok bool
	if q.z, ok = get[zset](v, args[key]); !ok {
		return q, resp.ErrWrongType
	}
	stores, name := key > 1, string(args[0])
	args = args[key+1:]
	var member, point, circle bool
	for len(args) > 0 {
		var used int
		if used, fault = q.parseOption(args); fault.IsError() {
			return q, fault
		}
		switch a, left := args[0], len(args)-1; {
		case used > 0:
		case is(a, "FROMMEMBER") && left >= 1 && !point:
			if q.area.Center, ok = q.z.point(args[1]); !ok && q.z.zsetElems != nil {
				return q, errGeoMember
			}
			member, used = true, 2
		case is(a, "FROMLONLAT") && left >= 2 && !member:
			q.area.Center, fault = parsePoint(args[1], args[2])
			point, used = true, 3
		case is(a, "BYRADIUS") && left >= 2 && !q.area.Box:
			fault = q.parseCircle(args[1], args[2])
			circle, used = true, 3
		case is(a, "BYBOX") && left >= 3 && !circle:
			fault = q.parseBox(args[1], args[2], args[3])
			used = 4
		case is(a, "STOREDIST") && stores:
			q.storeDist, used = true, 1
		default:
			fault = resp.ErrSyntax
		}
		if fault.IsError() {
			return q, fault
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
func (q *geoSearch) parseOption(args [][]byte) (used int, fault resp.Value) {
	switch a := args[0]; {
	case setFlag(a, toggle{"WITHDIST", &q.withDist}, toggle{"WITHHASH", &q.withHash}, toggle{"WITHCOORD", &q.withCoord}, toggle{"ANY", &q.any}):
	case is(a, "ASC"):
		q.sorted, q.desc = true, false
	case is(a, "DESC"):
		q.sorted, q.desc = true, true
	case is(a, "COUNT") && len(args) > 1:
		var ok bool
		if q.count, ok = parseInt(args[1]); !ok {
			return 0, resp.ErrNotInteger
		}
		if q.count <= 0 {
			return 0, resp.Err("ERR COUNT must be > 0")
		}
		return 2, fault
	default:
		return 0, fault
	}
	return 1, fault
}

func (q *geoSearch) withMore() bool { return q.withDist || q.withHash || q.withCoord }

func (q *geoSearch) checkCount() (fault resp.Value) {
	if q.any && q.count == 0 {
		return resp.Err("ERR the ANY argument requires COUNT argument")
	}
	return fault
}

func (q *geoSearch) parseCircle(radius, unit []byte) resp.Value {
	return q.parseLengths(unit, length{radius, "radius", &q.area.Radius})
}

func (q *geoSearch) parseBox(width, height, unit []byte) resp.Value {
	q.area.Box = true
	return q.parseLengths(unit, length{width, "width", &q.area.Width}, length{height, "height", &q.area.Height})
}

// length is a distance argument, and the field that receives its value in meters.
type length struct {
	arg    []byte
	name   string
	meters *float64
}

func (q *geoSearch) parseLengths(unit []byte, lengths ...length) (fault resp.Value) {
	negative := false
	for _, l := range lengths {
		var ok bool
		if *l.meters, ok = parseFloat(l.arg); !ok {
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
	if q.unit, ok = parseUnit(unit); !ok {
		return errGeoUnit
	}
	for _, l := range lengths {
		*l.meters *= q.unit
	}
	return fault
}
