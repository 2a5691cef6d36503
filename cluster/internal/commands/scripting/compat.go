package scripting

import "phonond/redisproto/feature"

// Up to 0.1.0: old nodes lack function libraries.

// legacyLevel returns the level to which storing a library must raise the cluster, or 0. A new cluster may not have
// raised its level yet.
func (c *Commands) legacyLevel() int {
	if c.State.Load().Features >= feature.Members {
		return 0
	}
	return c.Membership.Supported("")
}
