package datatype

import (
	"math"
	"strconv"

	"phonond/fsm/internal/cmdarg"
	"phonond/fsm/internal/cmddef"
	"phonond/fsm/internal/geo"
	"phonond/fsm/internal/numeric"
	"phonond/fsm/internal/object"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

const (
	geoUnit   = "[M|KM|FT|MI]"
	geoArea   = "(FROMMEMBER member|FROMLONLAT longitude latitude) (BYRADIUS radius M|KM|FT|MI|BYBOX width height M|KM|FT|MI) [ASC|DESC] [COUNT count [ANY]]"
	geoCircle = "radius M|KM|FT|MI [WITHCOORD] [WITHDIST] [WITHHASH] [COUNT count [ANY]] [ASC|DESC]"
	geoStore  = " [STORE key|STOREDIST key]"
	geoCost   = "O(log(N)+M*log(M)), M near the area"
)

// The geo commands store points as sorted set members, scored by [geo.Point.Score], so sorted set commands work
// on them too.
// GeoCommands are the geospatial commands, which store positions in sorted sets.
var GeoCommands = cmddef.Group("geo",
	write("geoadd", -5, 1, geoaddCmd, "key [NX|XX] [CH] longitude latitude member [longitude latitude member ...]",
		"Adds points to a sorted set, or moves them.").
		Flags(command.DenyOOM).Since("3.2.0").Access("RW update").Complexity("O(M*log(N))"),
	read("geodist", -4, 1, geodistCmd, "key member1 member2 "+geoUnit,
		"Returns the distance between two points, or nil.").
		Since("3.2.0").Complexity("O(1)"),
	read("geohash", -2, 1, geohashCmd, "key [member [member ...]]", "Returns the geohash strings of points.").
		Since("3.2.0").Complexity("O(M)"),
	read("geopos", -2, 1, geoposCmd, "key [member [member ...]]", "Returns the longitudes and latitudes of points.").
		Since("3.2.0").Complexity("O(M)"),
	read("geosearch", -7, 1, geosearchCmd, "key "+geoArea+" [WITHCOORD] [WITHDIST] [WITHHASH]",
		"Returns the points in a circle or a box.").
		Since("6.2.0").Complexity(geoCost),
	write("geosearchstore", -8, 1, geosearchstoreCmd, "destination source "+geoArea+" [STOREDIST]",
		"Stores the points in a circle or a box, or their distances from its center.").
		LastKey(2, 1).Flags(command.DenyOOM).Since("6.2.0").Access("OW update", "RO access").Complexity(geoCost),
	write("georadius", -6, 1, georadiusCmd(parseRadius), "key longitude latitude "+geoCircle+geoStore,
		"Returns or stores the points in a circle.").
		Flags(command.DenyOOM).KeyOptions("STORE", "STOREDIST").ReadingForm("georadius_ro").
		Since("3.2.0").Access("RO access", "OW update").Complexity(geoCost),
	read("georadius_ro", -6, 1, georadiusROCmd(parseRadius), "key longitude latitude "+geoCircle,
		"Returns the points in a circle.").
		Since("3.2.10").Complexity(geoCost),
	write("georadiusbymember", -5, 1, georadiusCmd(parseRadiusByMember), "key member "+geoCircle+geoStore,
		"Returns or stores the points in a circle around a member.").
		Flags(command.DenyOOM).KeyOptions("STORE", "STOREDIST").ReadingForm("georadiusbymember_ro").Since("3.2.0").
		Access("RO access", "OW update").Complexity(geoCost),
	read("georadiusbymember_ro", -5, 1, georadiusROCmd(parseRadiusByMember), "key member "+geoCircle,
		"Returns the points in a circle around a member.").
		Since("3.2.10").Complexity(geoCost),
)

// parsePoint parses a longitude and a latitude.
func parsePoint(lon, lat []byte) (p geo.Point, errReply resp.Value) {
	var ok1, ok2 bool
	p.Lon, ok1 = numeric.ParseFloat(lon)
	p.Lat, ok2 = numeric.ParseFloat(lat)
	switch {
	case !ok1 || !ok2:
		return p, resp.ErrNotFloat
	case !p.Valid():
		return p, resp.Err("ERR invalid longitude,latitude pair " + sixDecimals(p.Lon) + "," + sixDecimals(p.Lat))
	}
	return p, errReply
}

func sixDecimals(f float64) string {
	if math.IsInf(f, 0) {
		return numeric.FormatScore(f)
	}
	return strconv.FormatFloat(f, 'f', 6, 64)
}

var errGeoUnit = resp.Err("ERR unsupported unit provided. please use M, KM, FT, MI")

// parseUnit parses a unit of length (m, km, ft or mi), and returns its size in meters.
func parseUnit(arg []byte) (meters float64, ok bool) {
	switch {
	case cmdarg.Is(arg, "M"):
		return 1, true
	case cmdarg.Is(arg, "KM"):
		return 1000, true
	case cmdarg.Is(arg, "FT"):
		return 0.3048, true
	case cmdarg.Is(arg, "MI"):
		return 1609.34, true
	}
	return 0, false
}

// geoaddCmd implements GEOADD key [NX|XX] [CH] longitude latitude member [longitude latitude member ...].
func geoaddCmd(t Tx, args [][]byte) resp.Value {
	o, elems := parseGeoaddOptions(args[2:])
	if len(elems) == 0 || len(elems)%3 != 0 || o.nx && o.xx {
		return resp.ErrSyntax
	}
	scores := make([]float64, len(elems)/3)
	for i := range scores {
		p, errReply := parsePoint(elems[3*i], elems[3*i+1])
		if errReply.IsError() {
			return errReply
		}
		scores[i] = p.Score()
	}
	return storeMembers(t, args[1], o, scores, elems)
}

// parseGeoaddOptions parses the leading options of GEOADD, which are a subset of ZADD's.
func parseGeoaddOptions(args [][]byte) (o zaddOptions, rest [][]byte) {
	for i, a := range args {
		switch {
		case cmdarg.Is(a, "NX"):
			o.nx = true
		case cmdarg.Is(a, "XX"):
			o.xx = true
		case cmdarg.Is(a, "CH"):
			o.ch = true
		default:
			return o, args[i:]
		}
	}
	return o, nil
}

// geoPoint returns the coordinates of a sorted set member.
func geoPoint(z object.ZSet, name []byte) (p geo.Point, ok bool) {
	score, ok := z.Score(name)
	if !ok {
		return p, false
	}
	return geo.At(score), true
}

// geodistCmd implements GEODIST key member1 member2 [unit].
func geodistCmd(v View, args [][]byte) resp.Value {
	unit := 1.
	switch {
	case len(args) > 5:
		return resp.ErrSyntax
	case len(args) == 5:
		var ok bool
		unit, ok = parseUnit(args[4])
		if !ok {
			return errGeoUnit
		}
	}
	z, ok := get[object.ZSet](v, args[1])
	if !ok {
		return resp.ErrWrongType
	}
	a, ok1 := geoPoint(z, args[2])
	b, ok2 := geoPoint(z, args[3])
	if !ok1 || !ok2 {
		return resp.Null
	}
	return distanceReply(geo.Distance(a, b) / unit)
}

func distanceReply(distance float64) resp.Value {
	return resp.Str(strconv.FormatFloat(distance, 'f', 4, 64))
}

func geohashCmd(v View, args [][]byte) resp.Value {
	return pointReplies(v, args, resp.Null, func(p geo.Point) resp.Value { return resp.Str(p.Geohash()) })
}

func geoposCmd(v View, args [][]byte) resp.Value {
	return pointReplies(v, args, resp.NullArray, pointReply)
}

// pointReplies returns one reply per member in args: reply(point), or none if the member is missing.
func pointReplies(v View, args [][]byte, none resp.Value, reply func(geo.Point) resp.Value) resp.Value {
	z, ok := get[object.ZSet](v, args[1])
	if !ok {
		return resp.ErrWrongType
	}
	elems := make([]resp.Value, len(args)-2)
	for i, name := range args[2:] {
		if p, ok := geoPoint(z, name); ok {
			elems[i] = reply(p)
		} else {
			elems[i] = none
		}
	}
	return resp.List(elems...)
}

func pointReply(p geo.Point) resp.Value { return resp.List(degreesReply(p.Lon), degreesReply(p.Lat)) }

func degreesReply(degrees float64) resp.Value {
	return resp.Value{Kind: resp.Double, Str: numeric.TrimDecimals(strconv.FormatFloat(degrees, 'f', 17, 64))}
}
