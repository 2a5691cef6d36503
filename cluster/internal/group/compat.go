package group

import "phonond/redisproto/feature"

// Up to 0.7.0: old nodes take the capacity in a heartbeat for the flag of a slow disk.

// legacyNoAllowances reports whether the cluster may have such a node.
func (c *Config) legacyNoAllowances() bool { return c.featureLevel() < feature.Allowances }
