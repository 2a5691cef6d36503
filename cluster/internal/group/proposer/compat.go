package proposer

import "phonond/redisproto/feature"

// Up to 0.7.0: old nodes cannot decode an entry with an allowance.
func (p *Proposer) legacyNoAllowances() bool { return p.cfg.FeatureLevel() < feature.Allowances }
