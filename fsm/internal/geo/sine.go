package geo

import (
	"math"
	"sort"
)

// doubleDouble is a number with twice the precision of a float64: high + low, where low is below one ULP of
// high. It lets the functions below round only once, so that they nearly always match the C library that Redis
// uses.
type doubleDouble struct{ high, low float64 }

// sum returns a + b without rounding error.
func sum(a, b float64) doubleDouble {
	s := a + b
	part := s - a
	return doubleDouble{high: s, low: (a - (s - part)) + (b - part)}
}

// product returns a * b without rounding error.
func product(a, b float64) doubleDouble {
	p := float64(a * b)
	return doubleDouble{high: p, low: math.FMA(a, b, -p)}
}

func (a doubleDouble) plus(b doubleDouble) doubleDouble {
	s := sum(a.high, b.high)
	return sum(s.high, s.low+(a.low+b.low))
}

func (a doubleDouble) minus(b doubleDouble) doubleDouble {
	return a.plus(doubleDouble{high: -b.high, low: -b.low})
}

func (a doubleDouble) times(b doubleDouble) doubleDouble {
	p := product(a.high, b.high)
	return sum(p.high, math.FMA(a.high, b.low, math.FMA(a.low, b.high, p.low)))
}

// root returns the square root of a, which must be positive.
func (a doubleDouble) root() doubleDouble {
	r := math.Sqrt(a.high)
	return sum(r, (math.FMA(-r, r, a.high)+a.low)/(2*r))
}

// sinCos represents an angle by its sine and cosine.
type sinCos struct{ sin, cos doubleDouble }

// plus returns the sum of two angles.
func (a sinCos) plus(b sinCos) sinCos {
	return sinCos{sin: a.sin.times(b.cos).plus(a.cos.times(b.sin)), cos: a.cos.times(b.cos).minus(a.sin.times(b.sin))}
}

// sinCosTable holds the sine and cosine of each multiple of 1/perRadian radians from 0 to pi/2.
var sinCosTable = func() (all [102]sinCos) {
	// Taylor series of sine and cosine at 1/perRadian. Every divisor is an integer that a float64 represents
	// exactly.
	one := sinCos{cos: doubleDouble{high: 1}}
	divisor := 1.0
	for i := 1; i <= 16; i++ {
		divisor *= float64(i * perRadian)
		term := doubleDouble{high: 1 / divisor}
		term.low = math.FMA(-term.high, divisor, 1) / divisor
		// Term i is x^i / i!. Odd terms belong to the sine and even ones to the cosine, and in each the signs
		// alternate.
		if i&2 != 0 {
			term = doubleDouble{high: -term.high, low: -term.low}
		}
		if i&1 != 0 {
			one.sin = one.sin.plus(term)
		} else {
			one.cos = one.cos.plus(term)
		}
	}
	// Starting from the angle 0, each entry adds that small angle to the one before.
	all[0].cos.high = 1
	for i := range all[1:] {
		all[i+1] = all[i].plus(one)
	}
	return all
}()

const perRadian = 64

// Correction terms for pi: float64(math.Pi) + pi2 + pi3 is pi to triple precision.
const (
	pi2 = 1.2246467991473532e-16
	pi3 = -2.9947698097183397e-33
)

// sinCosOf returns the sine and cosine of an angle from 0 to pi.
func sinCosOf(angle float64) sinCos {
	if angle <= math.Pi/2 {
		return sinCosAcute(doubleDouble{high: angle})
	}
	rest := sum(math.Pi-angle, pi2) // math.Pi-angle has no rounding error
	rest.low += pi3
	t := sinCosAcute(rest)
	t.cos = doubleDouble{high: -t.cos.high, low: -t.cos.low}
	return t
}

// sinCosAcute is sinCosOf for 0 to pi/2. It adds the remainder to the nearest table entry.
func sinCosAcute(angle doubleDouble) sinCos {
	i := math.Round(angle.high * perRadian)
	x := sum(angle.high-i/perRadian, angle.low)
	xx := product(x.high, x.high)
	// Leading Taylor terms of sine and cosine. Terms after the second are too small to need extra precision.
	sin := float64(x.high * xx.high * math.FMA(xx.high, math.FMA(xx.high, -1./5040, 1./120), -1./6))
	cos := float64(xx.high * xx.high * math.FMA(xx.high, math.FMA(xx.high, 1./40320, -1./720), 1./24))
	cos = math.FMA(-x.high, x.low, math.FMA(-.5, xx.low, cos))
	left := sinCos{
		sin: sum(x.high, x.low+sin),
		cos: doubleDouble{high: 1}.plus(doubleDouble{high: -xx.high / 2, low: cos}),
	}
	return sinCosTable[int(i)].plus(left)
}

func sine(angle float64) float64 {
	if angle < 0 {
		return -sinCosOf(-angle).sin.high
	}
	return sinCosOf(angle).sin.high
}

func cosine(angle float64) float64 { return sinCosOf(math.Abs(angle)).cos.high }

// arcsine returns the arcsine of a number from 0 to 1.
func arcsine(sin float64) float64 {
	if sin >= 1 {
		return math.Pi / 2
	}
	square := product(sin, sin)
	cos := doubleDouble{high: 1}.minus(square).root()
	i := sort.Search(len(sinCosTable), func(i int) bool { return sinCosTable[i].sin.high > sin }) - 1
	// x is the sine of the small difference between the wanted angle and sinCosTable[i].
	x := sinCosTable[i].cos.times(doubleDouble{high: sin}).minus(sinCosTable[i].sin.times(cos))
	xx := x.high * x.high
	// The difference is arcsin x = x + x^3*more, by its Taylor series.
	more := math.FMA(xx, math.FMA(xx, math.FMA(xx, math.FMA(xx, 63./2816, 35./1152), 5./112), 3./40), 1./6)
	angle := sum(float64(i)/perRadian, x.high)
	return angle.high + (angle.low + math.FMA(x.high*xx, more, x.low))
}
