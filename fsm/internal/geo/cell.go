// Package geo implements Redis's geohash scores and distances for the GEO commands of package fsm.
//
// Replicas store the results, so they must be identical on every CPU. The compiler may fuse a multiply and an
// add on some CPUs, so every inexact product is explicitly converted to float64 or computed with math.FMA. The
// trigonometric functions of package math are not reproducible in this way, and are not used.
package geo

import "math"

// Point is a longitude and a latitude, in degrees.
type Point struct{ Lon, Lat float64 }

// axis is the longitude or latitude range of the grid, which is divided into equal intervals.
type axis struct{ min, max float64 }

// The grid's extent. Like Web Mercator, it excludes the poles.
var (
	longitudes = axis{min: -180, max: 180}
	latitudes  = axis{min: -85.05112878, max: 85.05112878}
)

// Valid reports whether the point is in the grid.
func (p Point) Valid() bool { return longitudes.has(p.Lon) && latitudes.has(p.Lat) }

func (a axis) has(degrees float64) bool { return degrees >= a.min && degrees <= a.max }

// part divides the axis into 1<<level intervals, and returns the index of the one that contains the coordinate.
// a.max maps to 1<<level, one past the end, as in Redis.
func (a axis) part(degrees float64, level int) uint32 {
	return uint32((degrees - a.min) / (a.max - a.min) * float64(uint64(1)<<level))
}

// ends divides the axis into 1<<level intervals, and returns the bounds in degrees of the given one.
func (a axis) ends(part uint32, level int) (from, to float64) {
	parts := float64(uint64(1) << level)
	at := func(n float64) float64 { return a.min + float64(n/parts*(a.max-a.min)) }
	return at(float64(part)), at(float64(part) + 1)
}

// middle returns the midpoint in degrees of the given one of 1<<level intervals, clamped to the axis.
func (a axis) middle(part uint32, level int) float64 {
	from, to := a.ends(part, level)
	return min(max((from+to)/2, a.min), a.max)
}

// cell is a cell of the geohash grid. Each level doubles the number of intervals on both axes.
type cell struct {
	lon, lat uint32 // indexes of the cell's intervals on the two axes
	level    int
}

// finest is the deepest grid level. The Morton code of a cell at this level is a sorted set score.
const finest = 26

func cellOf(p Point, level int) cell {
	return cell{lon: longitudes.part(p.Lon, level), lat: latitudes.part(p.Lat, level), level: level}
}

// number returns the cell's Morton code, which interleaves the bits of lon and lat. The subcells of a cell thus
// have consecutive codes.
func (c cell) number() uint64 { return spread(c.lat) | spread(c.lon)<<1 }

// next returns the neighbouring cell at the given offsets, wrapping around at the ends of the axes.
func (c cell) next(lon, lat int) cell {
	last := uint32(1)<<c.level - 1
	if lon != 0 {
		c.lon = (c.lon + uint32(lon)) & last
	}
	if lat != 0 {
		c.lat = (c.lat + uint32(lat)) & last
	}
	return c
}

// Range is a range of scores. It does not include High.
type Range struct{ Low, High float64 }

// scores returns the scores of the points in a cell.
func (c cell) scores() Range {
	smaller := 2 * (finest - c.level) // each finer level appends two bits to the code
	return Range{Low: float64(c.number() << smaller), High: float64((c.number() + 1) << smaller)}
}

// Score returns the score that a member at this point has in a sorted set.
func (p Point) Score() float64 { return float64(cellOf(p, finest).number()) }

// At returns the center of the cell that score encodes. Every score decodes to a valid point.
func At(score float64) Point {
	n := toUint64(score)
	return Point{Lon: longitudes.middle(gather(n>>1), finest), Lat: latitudes.middle(gather(n), finest)}
}

// toUint64 converts a score as Redis does on amd64. Go's own conversion of out-of-range values depends on the
// CPU.
func toUint64(f float64) uint64 {
	const half = 1 << 63
	switch {
	case f >= 2*half:
		return 0
	case f >= half:
		return uint64(f-half) + half
	case f <= -half:
		return half
	case f < 0:
		return -uint64(-f)
	}
	return uint64(f)
}

// spread moves bit i of n to bit 2i, for interleaving.
func spread(n uint32) uint64 {
	b := uint64(n)
	b = (b | b<<16) & 0x0000ffff0000ffff
	b = (b | b<<8) & 0x00ff00ff00ff00ff
	b = (b | b<<4) & 0x0f0f0f0f0f0f0f0f
	b = (b | b<<2) & 0x3333333333333333
	return (b | b<<1) & 0x5555555555555555
}

// gather is the inverse of spread: it packs the even-numbered bits of b.
func gather(b uint64) uint32 {
	b &= 0x5555555555555555
	b = (b | b>>1) & 0x3333333333333333
	b = (b | b>>2) & 0x0f0f0f0f0f0f0f0f
	b = (b | b>>4) & 0x00ff00ff00ff00ff
	b = (b | b>>8) & 0x0000ffff0000ffff
	return uint32(b | b>>16)
}

// Geohash returns the standard 11-character geohash, whose grid includes the poles. That takes 55 bits and a
// score has only 52, so the last character is always '0'.
func (p Point) Geohash() string {
	const alphabet = "0123456789bcdefghjkmnpqrstuvwxyz"
	n := cell{lon: longitudes.part(p.Lon, finest), lat: axis{min: -90, max: 90}.part(p.Lat, finest)}.number()
	text := make([]byte, 11)
	for i := range text {
		text[i] = alphabet[n>>47&31] // the highest 5 of the 52 bits
		n = n << 5 & (1<<52 - 1)
	}
	text[10] = alphabet[0]
	return string(text)
}

// radians converts degrees to radians.
func radians(degrees float64) float64 { return float64(degrees * degree) }

// degree is a degree in radians. It is rounded twice, as in Redis.
var degree = func(pi float64) float64 { return pi / 180 }(math.Pi)
