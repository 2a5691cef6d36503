package route

import "slices"

// LacksQuorum reports whether too many of a group's voters are known to be silent. A query for information then omits
// the group instead of waiting for it.
func (r *Router) LacksQuorum(group string) bool {
	voters := r.cfg.Metadata.Voters(group)
	responsive := slices.DeleteFunc(slices.Clone(voters), r.peers.Silent)
	return 2*len(responsive) <= len(voters)
}

// MayOmit reports whether a group owns no keys, and lacks a quorum.
func (r *Router) MayOmit(group string) bool {
	return len(r.cfg.Table.Load().Owners([]string{group})) == 0 && r.LacksQuorum(group)
}
