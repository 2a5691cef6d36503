package membership

import "phonond/redisproto/feature"

// Up to 0.1.0: old nodes do not support membership changes.

// legacyFixedMembers reports whether a cluster at that level can admit no node.
func legacyFixedMembers(level int) bool { return level < feature.Members }
