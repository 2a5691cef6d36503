package metadata

import (
	"phonond/fsm/system"
	"phonond/redisproto/feature"
)

// Up to 0.7.0: nodes cannot run groups whose voters are paired across two regions.
func legacyNoPairs(s *system.State) bool { return s.Features < feature.Proofs }
