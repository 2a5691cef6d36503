package sim

import "math/rand/v2"

func killForLong(r *run, rng *rand.Rand) bool { return false }
