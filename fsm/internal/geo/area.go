package geo

import "math"

// Area is a circle or an axis-aligned box. Lengths are in meters.
type Area struct {
	Center        Point
	Radius        float64 // radius, if the area is a circle
	Box           bool
	Width, Height float64 // dimensions, if the area is a box
}

// earthRadius is the radius of the earth in meters, as in Redis.
const earthRadius = 6372797.560856

// Distance returns the distance between two points on a sphere, by the haversine formula.
func Distance(a, b Point) float64 {
	lat1, lat2 := radians(a.Lat), radians(b.Lat)
	u := sine((lat2 - lat1) / 2)
	v := sine((radians(b.Lon) - radians(a.Lon)) / 2)
	return 2 * earthRadius * arcsine(math.Sqrt(float64(u*u)+float64(cosine(lat1)*cosine(lat2)*v*v)))
}

// Has reports whether the area contains a point, and returns the distance of the point from the center.
func (a *Area) Has(p Point) (distance float64, ok bool) {
	if a.Box {
		if Distance(p, Point{Lon: a.Center.Lon, Lat: p.Lat}) > a.Width/2 ||
			Distance(p, Point{Lon: p.Lon, Lat: a.Center.Lat}) > a.Height/2 {
			return 0, false
		}
		return Distance(a.Center, p), true
	}
	distance = Distance(a.Center, p)
	return distance, distance <= a.Radius
}

// Ranges returns score ranges that cover the area: those of the center's cell and of the neighbours that may
// overlap the area. Search results follow this order.
func (a *Area) Ranges() []Range {
	level := a.level()
	center := cellOf(a.Center, level)
	if level == 1 { // at level 1 the grid has only four cells, so search them all
		return center.ranges(bounds{}, true)
	}
	b := a.bounds()
	if !center.reaches(b) {
		center = cellOf(a.Center, level-1)
	}
	return center.ranges(b, center.level == 1)
}

// level returns the grid level at which a cell is about as large as the area.
func (a *Area) level() int {
	radius := a.Radius
	if a.Box {
		w, h := a.Width/2, a.Height/2
		radius = math.Sqrt(float64(w*w) + float64(h*h))
	}
	if radius == 0 {
		return finest
	}
	const half = 20037726.37 // half the length of the equator
	level := -1
	for ; radius < half; radius *= 2 {
		level++
	}
	// Cells are narrower towards the poles, so use a coarser level there.
	switch lat := math.Abs(a.Center.Lat); {
	case lat > 80:
		level -= 2
	case lat > 66:
		level--
	}
	return min(max(level, 1), finest)
}

// bounds is a bounding box in degrees.
type bounds struct{ west, east, south, north float64 }

// bounds returns the bounding box of an area smaller than a quarter of the earth.
func (a *Area) bounds() bounds {
	w, h := a.Radius, a.Radius
	if a.Box {
		w, h = a.Width/2, a.Height/2
	}
	lat := h / earthRadius / degree
	widest := math.Abs(a.Center.Lat) + lat // latitude nearest to a pole, where a meter spans the most longitude
	lon := w / earthRadius / cosine(radians(widest)) / degree
	return bounds{
		west:  a.Center.Lon - lon,
		east:  a.Center.Lon + lon,
		south: a.Center.Lat - lat,
		north: a.Center.Lat + lat,
	}
}

// reaches reports whether a cell and its neighbours cover the bounds.
func (c cell) reaches(b bounds) bool {
	_, east := longitudes.ends(c.next(1, 0).lon, c.level)
	west, _ := longitudes.ends(c.next(-1, 0).lon, c.level)
	_, north := latitudes.ends(c.next(0, 1).lat, c.level)
	south, _ := latitudes.ends(c.next(0, -1).lat, c.level)
	return north >= b.north && south <= b.south && east >= b.east && west <= b.west
}

// ranges returns the score ranges of a cell and of its neighbours: those that may overlap b, or all of them.
func (c cell) ranges(b bounds, all bool) []Range {
	west, east := longitudes.ends(c.lon, c.level)
	south, north := latitudes.ends(c.lat, c.level)
	// Skip a neighbour if the bounding box does not extend past the cell on that side.
	needs := func(lon, lat int) bool {
		skipsRow := (lat < 0 && south < b.south) || (lat > 0 && north > b.north)
		skipsColumn := (lon < 0 && west < b.west) || (lon > 0 && east > b.east)
		return all || (!skipsRow && !skipsColumn)
	}
	list := []Range{c.scores()}
	for _, to := range [...]struct{ lon, lat int }{{0, 1}, {0, -1}, {1, 0}, {-1, 0}, {1, 1}, {-1, 1}, {1, -1}, {-1, -1}} {
		// In a large area, the neighbours on both sides may be the same cell.
		if r := c.next(to.lon, to.lat).scores(); needs(to.lon, to.lat) && r != list[len(list)-1] {
			list = append(list, r)
		}
	}
	return list
}
