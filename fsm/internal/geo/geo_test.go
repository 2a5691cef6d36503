package geo

import (
	"math"
	"math/big"
	"math/rand/v2"
	"testing"
)

const precise = 300 // precision of the reference values, in bits

// exactSine computes the sine of x to high precision by its Taylor series.
func exactSine(x float64) *big.Float {
	number := func(f float64) *big.Float { return new(big.Float).SetPrec(precise).SetFloat64(f) }
	total, term, square := number(0), number(x), number(x)
	square.Mul(square, square)
	for i := 2.; i < 80; i += 2 {
		total.Add(total, term)
		term.Mul(term, square)
		term.Quo(term, number(-i*(i+1)))
	}
	return total
}

// ulpError returns the error of got relative to want, in units in the last place (ULP).
func ulpError(got float64, want *big.Float) float64 {
	d := new(big.Float).SetPrec(precise).SetFloat64(got)
	bit := math.Nextafter(math.Abs(got), math.Inf(1)) - math.Abs(got)
	f, _ := d.Sub(d, want).Float64()
	return math.Abs(f) / bit
}

// angles returns angles from 0 to limit, many of them small or next to the limit.
func angles(limit float64) (list []float64) {
	rnd := rand.New(rand.NewPCG(3, 4))
	list = []float64{0, limit}
	for range 3000 {
		small := math.Exp(-30 * rnd.Float64())
		list = append(list, rnd.Float64()*limit, small*limit, limit-small*limit)
	}
	return list
}

// Correct rounding makes the results identical on every CPU.
func TestSineAndCosineAreCorrectlyRounded(t *testing.T) {
	const most = 0.5001 // maximum error, in ULP
	for _, x := range angles(math.Pi) {
		if d := ulpError(sine(x), exactSine(x)); d > most {
			t.Errorf("sine of %v: %v is off by %.4f", x, sine(x), d)
		}
		if sine(-x) != -sine(x) {
			t.Errorf("sine(%v) = %v, want -sine(-x)", -x, sine(-x))
		}
	}
	for _, x := range angles(1.5) {
		square := exactSine(x)
		square.Mul(square, square)
		want := new(big.Float).SetPrec(precise).SetInt64(1)
		want.Sqrt(want.Sub(want, square))
		if ulpError(cosine(x), want) > most || cosine(x) != cosine(-x) {
			t.Errorf("cosine of %v: %v is off by %.4f", x, cosine(x), ulpError(cosine(x), want))
		}
	}
}

// x is the correctly rounded arcsine of y if y lies between sin(x - ULP/2) and sin(x + ULP/2).
func TestArcsineIsCorrectlyRounded(t *testing.T) {
	for _, y := range angles(1) {
		x, want := arcsine(y), new(big.Float).SetFloat64(y)
		bit := math.Nextafter(x, 4) - x
		at := func(more float64) *big.Float { // at returns the sine of x + more*ULP
			first, left := exactSine(x), new(big.Float).SetPrec(precise).SetFloat64(more*bit)
			return first.Add(first, left.Mul(left, new(big.Float).SetFloat64(cosine(x))))
		}
		if at(-0.5001).Cmp(want) > 0 || x < math.Pi/2 && at(0.5001).Cmp(want) < 0 {
			t.Errorf("the arcsine of %v is not %v", y, x)
		}
	}
}

func TestScoreAndGeohashOfKnownPoints(t *testing.T) {
	for _, c := range []struct {
		p       Point
		score   float64
		at      Point
		geohash string
	}{
		{
			p:       Point{13.361389, 38.115556},
			score:   3479099956230698,
			at:      Point{13.361389338970184, 38.1155563954963},
			geohash: "sqc8b49rny0",
		},
		{
			p:       Point{15.087269, 37.502669},
			score:   3479447370796909,
			at:      Point{15.087267458438873, 37.50266842333162},
			geohash: "sqdtr74hyu0",
		},
		{p: Point{180, 85.05112878}, score: 3 << 52, at: Point{180, 85.05112878}, geohash: "bp05b5048p0"},
		{
			p:       Point{-180, -85.05112878},
			score:   0,
			at:      Point{-179.99999731779099, -85.05112751263943},
			geohash: "00bh0hbj200",
		},
	} {
		score := c.p.Score()
		if at := At(score); score != c.score || at != c.at || at.Geohash() != c.geohash {
			t.Errorf("wrong encoding of %v: score %v, decoded %v, geohash %s", c.p, score, at, at.Geohash())
		}
	}
	for _, p := range []Point{{180.0001, 0}, {-181, 0}, {0, 85.06}, {0, -90}, {math.NaN(), 0}, {0, math.NaN()}, {math.Inf(1), 0}} {
		if p.Valid() {
			t.Errorf("Valid(%v) = true, want false", p)
		}
	}
}

// A sorted set may contain scores that GEOADD never produces.
func TestAnySortedSetScoreDecodesToValidCoordinates(t *testing.T) {
	for _, score := range []float64{-1, -1e300, 1e300, math.Inf(1), math.Inf(-1), 1 << 60, 1 << 63, 1<<64 - 1<<11, 0.5} {
		if p := At(score); !p.Valid() {
			t.Errorf("At(%v) = %v, want a valid point", score, p)
		}
	}
}

func randomArea(rnd *rand.Rand, most float64) Area {
	a := Area{Center: Point{rnd.Float64()*360 - 180, (rnd.Float64()*2 - 1) * 85}, Radius: rnd.Float64() * most}
	if rnd.IntN(2) == 0 {
		a.Box, a.Width, a.Height = true, rnd.Float64()*most, rnd.Float64()*most
	}
	return a
}

// Areas that cross a pole and points at 180 degrees are skipped: as in Redis, a search may miss some of those.
func TestGeohashRangesCoverSearchArea(t *testing.T) {
	rnd, inside := rand.New(rand.NewPCG(5, 6)), 0
	for range 20_000 {
		a := randomArea(rnd, math.Exp(rnd.Float64()*17))
		around := max(a.Radius, a.Width, a.Height) / 111_000
		p := At(Point{
			min(max(a.Center.Lon+around*(rnd.Float64()*2-1), -180), 179.9999), min(max(a.Center.Lat+around*(rnd.Float64()*2-1), -85), 85),
		}.Score())
		if _, ok := a.Has(p); !ok || math.Abs(a.Center.Lat)+around > 90 {
			continue
		}
		inside++
		found := 0
		for _, r := range a.Ranges() {
			if s := p.Score(); s >= r.Low && s < r.High {
				found++
			}
		}
		if found != 1 {
			t.Fatalf("area %+v: point %v is in %d ranges, want 1", a, p, found)
		}
	}
	if inside < 5000 {
		t.Errorf("only %d points were in their areas", inside)
	}
}

// A search reads every member in its score ranges, so these must not be much larger than the area.
func TestSmallSearchAreasScanSmallGeohashRanges(t *testing.T) {
	rnd := rand.New(rand.NewPCG(7, 8))
	for range 1000 {
		a, scores := randomArea(rnd, 10_000), 0.
		for _, r := range a.Ranges() {
			scores += r.High - r.Low
		}
		if share := scores / (1 << 52); share > 1e-3 {
			t.Errorf("%+v: a search would read %.4f of the earth", a, share)
		}
	}
}

func BenchmarkDistance(b *testing.B) {
	from, to := Point{13.36, 38.12}, Point{15.09, 37.5}
	for b.Loop() {
		Distance(from, to)
	}
}
