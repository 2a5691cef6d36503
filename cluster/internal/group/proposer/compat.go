package proposer

import "phonond/redisproto/feature"

// Up to 0.7.0: old nodes cannot decode an entry with an allowance.
func (p *Proposer) legacyNoAllowances() bool { return p.cfg.FeatureLevel() < feature.Allowances }

// Up to 0.2.1: old nodes cannot decode an entry that declares write intents. The state is not [applied.State.Guarded]
// while the cluster may have one, so the proposer declares none.

// Up to 0.2.0: old nodes cannot apply a request that is split over several entries.

// legacyNoChunks reports whether the cluster may have such a node.
func (q *Queue) legacyNoChunks() bool { return !q.cfg.CanChunk() }
