package sim

import "math/rand/v2"

func cutOneLink(r *run, rng *rand.Rand) bool { return false }
