package followerread

import "phonond/redisproto/feature"

// Up to 0.2.1: old nodes lack write intents, and would serve multi-key reads unsafely.

// legacyNoIntents reports whether read-everywhere prefixes must have no effect.
func (n *Node) legacyNoIntents() bool { return !n.State.Supports(feature.Merge) }

// Up to 0.2.0: old nodes do not report log positions.

// legacyNoPositions reports whether that rules out local reads.
func (n *Node) legacyNoPositions() bool { return !n.State.Supports(feature.Chunks) }
