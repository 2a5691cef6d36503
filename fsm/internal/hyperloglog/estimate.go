package hyperloglog

import "math"

// histogram counts the registers with each value.
type histogram [1 << registerBits]int

// estimate returns the estimated cardinality, by algorithm 6 of Otmar Ertl, "New cardinality estimation
// algorithms for HyperLogLog sketches" (arXiv:1702.01284).
//
// All replicas must compute the same number, so products are converted to float64 before they are added. That
// prevents fused multiply-add on some CPUs.
func (h *histogram) estimate() int64 {
	const m = float64(Registers)
	full := float64(h[valueBits+1])
	z := m * tau((m-full)/m)
	for value := valueBits; value >= 1; value-- {
		z = (z + float64(h[value])) / 2
	}
	z += float64(m * sigma(float64(h[0])/m))
	if z == 0 { // only in a forged sketch, where every register is out of range
		return math.MinInt64 // the value that Redis gets by converting infinity to an integer
	}
	return int64(math.Round(m * m / (2 * math.Ln2) / z))
}

// sigma corrects the estimate for the share x of registers that are 0.
func sigma(x float64) float64 {
	if x == 1 {
		return math.Inf(1)
	}
	z, weight := x, 1.0
	for {
		x *= x
		before := z
		z += float64(x * weight)
		weight *= 2
		if z == before {
			return z
		}
	}
}

// tau corrects the estimate for saturated registers. x is the share of unsaturated ones.
func tau(x float64) float64 {
	if x == 0 || x == 1 {
		return 0
	}
	z, weight := 1-x, 1.0
	for {
		x = math.Sqrt(x)
		before := z
		weight /= 2
		z -= float64((1 - x) * (1 - x) * weight)
		if z == before {
			return z / 3
		}
	}
}
