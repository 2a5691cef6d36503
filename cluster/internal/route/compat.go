package route

import (
	"strings"

	"phonond/redisproto/command"
	"phonond/redisproto/feature"
)

// Up to 0.7.0: an old leader answers all reads of a request, or none. Old nodes cannot apply acknowledgements.

func (r *Router) legacyUnboundedReplies() bool { return !r.cfg.Metadata.Supports(feature.Allowances) }

// Up to 0.5.0: old nodes lack [methodReplicas].

// legacyUncountedReplicas reports whether the lower bound for WAIT is the reply of those releases: half of the voters.
func (r *Router) legacyUncountedReplicas() bool { return !r.cfg.Metadata.Supports(feature.Owners) }

// Up to 0.4.0: old nodes lack [fsm.Watch].

// legacyWatch reports whether WATCH must read the keys' plain versions, which only the same group can check.
func (r *Router) legacyWatch() bool { return !r.cfg.Metadata.Supports(feature.Attempts) }

// Up to 0.3.0: the state machine of old nodes does not end a request whose replies grow too large.

// legacyMayDropReply reports whether batching a write could lose the data that it returns, as LPOP does. A remote
// leader drops the replies to a request if they are too large in total.
func (r *Router) legacyMayDropReply(c *command.Call, group string) bool {
	if r.cfg.Metadata.Supports(feature.Jobs) || !returnsData(c) {
		return false
	}
	g := r.cfg.Groups.All()[group]
	return g == nil || !g.IsLeader()
}

// writesWithData are the writes that return stored data but lack the "access" key flag.
var writesWithData = map[string]bool{"getset": true, "getex": true, "xclaim": true, "xautoclaim": true}

// returnsData reports whether the reply to a write contains stored data rather than a count.
func returnsData(c *command.Call) bool {
	access := c.Spec.Access
	if c.Spec.AccessBy != nil {
		access = c.Spec.AccessBy(c.Args)
	}
	return strings.Contains(access, "access") || writesWithData[c.Spec.Name]
}
